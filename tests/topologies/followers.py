"""followers.py ENDPOINTS TOKEN AUTHORITY COUNT TEXT: COUNT clients follow events until one has TEXT

ENDPOINTS: of the masters, with commas. After a lost connection, a client continues on the next master with Last-Event-ID.
The exit status is 1 if an event was lost or repeated.
"""

import http.client
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor

endpoints, token, authority, count, text = sys.argv[1:]
masters = [endpoint.removeprefix("https://") for endpoint in endpoints.split(",")]
context = ssl.create_default_context(cafile=authority)


def read(master, last):
    """Yields events: each one's id, and the lines of its data."""
    headers = {"Authorization": "Bearer " + token, "Accept": "text/event-stream", "Last-Event-ID": last}
    connection = http.client.HTTPSConnection(master, context=context, timeout=25)
    connection.request("GET", "/api/v1/events?topic=job,rank,worker,master", headers=headers)
    data = []
    for line in connection.getresponse():
        if line.startswith(b"data: "):
            data.append(line.decode())
        elif line.startswith(b"id: "):
            yield line.decode()[4:].strip(), data
            data = []


def follow(number):
    last, seen, connections = "0", [], 0
    while True:
        connections += 1
        try:
            for last, data in read(masters[(number + connections) % len(masters)], last):
                if not seen:
                    sys.stdout.write("follows\n")
                    sys.stdout.flush()
                seen += data
                if any(text in line for line in data):
                    return seen, connections
        except (OSError, http.client.HTTPException):
            time.sleep(0.1)


with ThreadPoolExecutor(int(count)) as pool:
    results = list(pool.map(follow, range(int(count))))
first = results[0][0]
print(f"{count} clients, {sum(n for _, n in results)} connections, {len(first)} events")
if len(set(first)) < len(first) or any(seen != first for seen, _ in results):
    sys.exit("events were lost or repeated")
