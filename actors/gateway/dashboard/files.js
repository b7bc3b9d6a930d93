// Reads stored files and their lists. actors/protocol/messages/bundle.h has the format.
import { readPiece } from "./download.js";

const NAME = 32; // bytes of a chunk's name
const AHEAD = 3; // requests at a time; browsers allow six connections
const KINDS = ["file", "folder", "link", "left_out"];
const utf8 = new TextDecoder();

// Decodes the types of MessagePack that a bundle has.
function decode(data) {
  let at = 0;
  const damaged = () => {
    throw new Error("the list of files is damaged");
  };
  const take = (size) => (at + size > data.length ? damaged() : data.subarray(at, (at += size)));
  const integer = (size, sign = 0) => take(size).reduce((sum, byte) => sum * 256 + byte, sign);
  const list = (length) => (at + length > data.length ? damaged() : Array.from({ length }, value));
  function value() {
    const type = integer(1);
    const within = (first, last) => type >= first && type <= last;
    const sized = (first, sign) => integer(1 << (type - first), sign);
    if (type < 0x80) return type;
    if (type >= 0xe0) return type - 256;
    if (within(0x90, 0x9f)) return list(type - 0x90);
    if (within(0xa0, 0xbf)) return utf8.decode(take(type - 0xa0));
    if (within(0xc4, 0xc6)) return take(sized(0xc4));
    if (within(0xcc, 0xcf)) return sized(0xcc);
    if (within(0xd0, 0xd3)) return sized(0xd0, data[at] > 127 ? -1 : 0);
    if (within(0xd9, 0xdb)) return utf8.decode(take(sized(0xd9)));
    return within(0xdc, 0xdd) ? list(sized(0xdb)) : damaged();
  }
  return value();
}

// The cluster compares a chunk with its name before it answers. keeper is the query for a worker's files, or "".
const readChunk = async (name, keeper, signal) => (await readPiece(`/api/v1/chunks/${name}${keeper}`, signal)).data;
const hex = (name) => Array.from(name, (byte) => byte.toString(16).padStart(2, "0")).join("");

async function* readChunks(names, keeper, signal) {
  const asked = [];
  for (let at = 0; at < names.length; at += NAME) {
    asked.push(readChunk(hex(names.subarray(at, at + NAME)), keeper, signal));
    asked.at(-1).catch(() => {}); // it is thrown in its turn
    if (asked.length === AHEAD) yield asked.shift();
  }
  yield* asked;
}

export async function* readFile({ chunks, size, keeper }, signal) {
  let done = 0;
  for await (const chunk of readChunks(chunks, keeper, signal)) {
    done += chunk.length;
    yield chunk;
  }
  if (done !== size) throw new Error(`${done} of ${size} bytes have arrived`);
}

// Returns all entries of a bundle.
export async function readBundle(name, keeper = "") {
  let bundle = decode(await readChunk(name, keeper));
  const parts = [];
  for await (const part of readChunks(bundle[1], keeper)) parts.push(part);
  if (parts.length) bundle = decode(new Uint8Array(await new Blob(parts).arrayBuffer()));
  const [files, , others = [], notes = []] = bundle;
  return [...files, ...others, ...notes].map(([path, , size, , chunks, kind = 0, text]) => ({ path, size, chunks, kind: KINDS[kind], text, keeper }));
}
