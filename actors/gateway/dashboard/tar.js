// Writes an archive in the format ustar, piece by piece. Source: POSIX, the utility pax.

const BLOCK = 512;
const OCTAL_MAX = 8 ** 11;

// name: at most 100 ASCII characters, and folder: 155.
export function makeHeader(folder, name, size, ms) {
  const block = new Uint8Array(BLOCK);
  const put = (offset, text) => block.set(new TextEncoder().encode(text), offset);
  const putNumber = (offset, digits, value) => put(offset, value.toString(8).padStart(digits, "0"));
  put(0, name);
  putNumber(100, 7, 0o644);
  putNumber(108, 7, 0);
  putNumber(116, 7, 0);
  if (size < OCTAL_MAX) putNumber(124, 11, size);
  else {
    block[124] = 0x80; // a binary number, as GNU tar writes it
    new DataView(block.buffer).setBigUint64(128, BigInt(size));
  }
  putNumber(136, 11, Math.min(Math.floor(ms / 1000), OCTAL_MAX - 1));
  put(148, "        0");
  put(257, "ustar\x0000");
  put(345, folder);
  putNumber(148, 6, block.reduce((sum, byte) => sum + byte));
  block[154] = 0;
  return block;
}

export const makePadding = (size) => new Uint8Array((BLOCK - (size % BLOCK)) % BLOCK);
export const makeEnd = () => new Uint8Array(2 * BLOCK);
