// Frees the buffers of a socket as soon as their bytes are copied into a large frame (a batch of
// messages from a peer). `node:http2` allocates a buffer for every read and cannot be given one,
// and a frame must be contiguous. Left to the collector, those buffers double the memory that V8
// counts, and so its full collections.

/** The header of an HTTP/2 frame. No payload fits between chunks that are this close. */
const headerBytes = 9;

/** The buffer that the latest chunks of a stream are views of. */
export class ReadBuffer {
  #buffer: ArrayBufferLike | undefined;
  /**
   * The offset up to which the buffer has been copied; undefined if a view of it may still be in
   * use, so that it must not be freed.
   */
  #copiedEnd: number | undefined;

  /**
   * Notes the next chunk. If it lies in another buffer, Node.js has finished with the former one.
   * @param mayFree whether to free that one, if all of its payload was copied
   */
  noteChunk({ buffer, byteOffset, byteLength }: Uint8Array, mayFree: boolean): void {
    if (buffer !== this.#buffer) {
      if (mayFree) this.#free();
      this.#buffer = buffer;
      this.#copiedEnd = 0;
    }
    // A larger gap may hold the chunk of another stream.
    const isNext = this.#copiedEnd !== undefined && byteOffset - this.#copiedEnd <= headerBytes;
    this.#copiedEnd = isNext ? byteOffset + byteLength : undefined;
  }

  /** Keeps the buffer from being freed, because a view of the latest chunk was passed on. */
  retain(): void {
    this.#copiedEnd = undefined;
  }

  #free(): void {
    const buffer = this.#buffer;
    if (!(buffer instanceof ArrayBuffer) || this.#copiedEnd === undefined) return;
    if (buffer.byteLength - this.#copiedEnd > headerBytes) return;
    try {
      buffer.transfer(0);
    } catch (error) {
      // Another runtime may not allow its buffers to be detached.
      if (!(error instanceof TypeError)) throw error;
    }
  }
}
