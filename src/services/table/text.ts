// The output buffer of the snapshot writer. It writes the cells of a table (the keys and values of
// objects) as the bytes that `JSON.stringify` would give, and hands them out in chunks ("pieces").

/** A piece ends after the cell that brings it to this many bytes. */
export const pieceBytes = 65_536;

/** Up to this length, a loop writes a string faster than two native calls. */
const loopLengthMax = 160;

const quote = 0x22;
const backslash = 0x5c;

export class TableText {
  /** The bytes in the piece that is being written. */
  length = 0;
  /** The bytes in all pieces that were taken. */
  takenBytes = 0;
  #bytes = Buffer.allocUnsafe(256);

  /** The bytes since the last call, which the caller may keep. */
  take(): Uint8Array {
    const piece = Buffer.allocUnsafe(this.length);
    this.#bytes.copy(piece, 0, 0, this.length);
    this.takenBytes += this.length;
    this.length = 0;
    return piece;
  }

  /** As `take`. A few bytes are copied faster by a loop than by a native call. */
  takeShort(): Uint8Array {
    if (this.length > loopLengthMax) return this.take();
    const piece = new Uint8Array(this.length);
    for (let at = 0; at < piece.length; at++) piece[at] = this.#bytes[at] as number;
    this.length = 0;
    return piece;
  }

  /** Writes a few ASCII characters without escaping them. */
  writeAscii(text: string): void {
    const bytes = this.#reserve(text.length);
    for (let at = 0; at < text.length; at++) bytes[this.length + at] = text.charCodeAt(at);
    this.length += text.length;
  }

  /** Writes any text without escaping it. */
  writeRaw(text: string): void {
    this.length += this.#reserve(3 * text.length).write(text, this.length);
  }

  /** Writes a comma and the cell of a primitive. */
  writePrimitive(value: unknown): void {
    if (typeof value === 'string') this.#text(value);
    else if (typeof value === 'number' && Object.is(value & 0x7fff_ffff, value)) {
      this.writeAscii(',');
      this.#digits(value);
    } else if (Object.is(value, -0)) this.writeAscii(',["-0"]');
    else if (typeof value === 'boolean') this.writeAscii(value ? ',true' : ',false');
    else if (value === null || Number.isFinite(value)) this.writeAscii(`,${String(value)}`);
    else if (typeof value === 'bigint') this.writeRaw(`,["${value}n"]`);
    else this.writeAscii(typeof value === 'number' ? `,["${value}"]` : ',["undefined"]');
  }

  /** Writes a comma and a cell that refers to a row. */
  writeReference(rowNumber: number): void {
    this.writeAscii(',[');
    this.#digits(rowNumber);
    this.writeAscii(']');
  }

  #text(text: string): void {
    const { length } = text;
    if (length <= loopLengthMax) {
      const bytes = this.#reserve(length + 3);
      const start = this.length + 2;
      let at = 0;
      for (; at < length; at++) {
        const code = text.charCodeAt(at);
        if (code < 0x20 || code > 0x7e || code === quote || code === backslash) break;
        bytes[start + at] = code;
      }
      if (at === length) {
        bytes[start - 2] = 0x2c;
        bytes[start - 1] = quote;
        bytes[start + length] = quote;
        this.length += length + 3;
        return;
      }
    }
    this.writeAscii(',');
    this.writeRaw(JSON.stringify(text));
  }

  #digits(value: number): void {
    const bytes = this.#reserve(10);
    let end = this.length + 1;
    for (let bound = 10; bound <= value; bound *= 10) end += 1;
    for (let at = end - 1, rest = value | 0; at >= this.length; at--) {
      const tens = (rest / 10) | 0;
      bytes[at] = 0x30 + rest - 10 * tens;
      rest = tens;
    }
    this.length = end;
  }

  #reserve(count: number): Buffer {
    if (this.length + count > this.#bytes.length) {
      const larger = Buffer.allocUnsafe(2 * (this.length + count));
      larger.set(this.#bytes.subarray(0, this.length));
      this.#bytes = larger;
    }
    return this.#bytes;
  }
}
