"""A TLS proxy with the key of the master, which damages the archive of the line that installs a worker.

    bad_path.py FOLDER_OF_THE_MASTER flip|cut|stall

It listens at port 8443. flip changes a byte, cut ends each response after a megabyte, and stall sends nothing after that one.
"""

import socket
import ssl
import sys

folder, fault = sys.argv[1:]
server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
server.load_cert_chain(f"{folder}/api-cert.pem", f"{folder}/api-key.pem")
client = ssl.create_default_context(cafile=f"{folder}/api-cert.pem")

with socket.create_server(("", 8443)) as listener:
    print("listens", flush=True)
    while True:
        with (
            server.wrap_socket(listener.accept()[0], server_side=True) as near,
            client.wrap_socket(socket.create_connection(("127.0.0.1", 7443)), server_hostname="localhost") as far,
        ):
            request = near.recv(65536)
            far.sendall(request)
            response = bytearray(far.makefile("rb").read())
            if request.startswith(b"GET /install/"):
                response[-1000] ^= fault == "flip"
                if fault != "flip":
                    del response[0 if fault == "stall" and b"Range:" in request else 1000000 :]
            near.sendall(response)
