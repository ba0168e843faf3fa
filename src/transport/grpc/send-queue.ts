// Frames that wait to be sent to one peer in one lane, with a limit of frames and bytes. Frames
// beyond the limit are dropped, and Raft sends their content again. Bytes that the stream has
// buffered count too.

import type { Writable } from 'node:stream';
import { must } from '../../base/assert.ts';
import type { EncodedFrame } from '../frames/frame-encoder.ts';

/**
 * Bytes that the stream may buffer. Further frames wait in this queue, where each one is counted.
 */
const streamBytesMax = 1_048_576;

interface WaitingFrame {
  readonly frame: EncodedFrame;
  /** Called when the stream has sent it, or is destroyed. */
  readonly sent: (() => void) | undefined;
}

export interface SendQueueLimits {
  readonly outboxFramesMax: number;
  readonly outboxBytesMax: number;
}

/** The queue of one stream. */
export class SendQueue {
  readonly #limits: SendQueueLimits;
  readonly #stream: Writable;
  readonly #seal: (frame: EncodedFrame) => EncodedFrame;
  #frames: WaitingFrame[] = [];
  /** Index of the next frame to write. */
  #head = 0;
  #bytes = 0;
  /** `end` was called. */
  #isEnding = false;

  /**
   * @param seal finishes a frame before it is sent. Called in the order of the frames, and not for
   *   dropped ones
   */
  constructor(
    limits: SendQueueLimits,
    stream: Writable,
    seal: (frame: EncodedFrame) => EncodedFrame,
  ) {
    this.#limits = limits;
    this.#stream = stream;
    this.#seal = seal;
    stream.on('drain', () => this.#flush());
  }

  get frameCount(): number {
    return this.#frames.length - this.#head;
  }

  get isFull(): boolean {
    const { outboxFramesMax, outboxBytesMax } = this.#limits;
    return this.frameCount >= outboxFramesMax || this.#waitingBytes >= outboxBytesMax;
  }

  get #waitingBytes(): number {
    return this.#bytes + this.#stream.writableLength;
  }

  /** @returns false if there is no room */
  tryPush(encoded: EncodedFrame, sent?: () => void): boolean {
    if (this.isFull) return false;
    const waitingBytes = this.#waitingBytes;
    // A frame that is larger than the limit is sent alone.
    if (waitingBytes > 0 && waitingBytes + encoded.byteLength > this.#limits.outboxBytesMax)
      return false;
    const frame = this.#seal(encoded);
    if (this.frameCount === 0 && this.#stream.writableLength < streamBytesMax) {
      this.#write({ frame, sent });
      return true;
    }
    this.#frames.push({ frame, sent });
    this.#bytes += frame.byteLength;
    return true;
  }

  /** Ends the stream when everything is written. No frame may be added afterwards. */
  end(): void {
    this.#isEnding = true;
    this.#flush();
  }

  #flush(): void {
    while (this.frameCount > 0 && this.#stream.writableLength < streamBytesMax) {
      const next = must(this.#frames[this.#head++], 'the queue has frames from its head on');
      this.#bytes -= next.frame.byteLength;
      this.#write(next);
    }
    if (this.#head * 2 >= this.#frames.length) {
      this.#frames = this.#frames.slice(this.#head);
      this.#head = 0;
    }
    if (this.#isEnding && this.frameCount === 0) this.#stream.end();
  }

  /** Writes a frame with one system call. */
  #write({ frame: { chunks }, sent }: WaitingFrame): void {
    if (chunks.length > 1) this.#stream.cork();
    for (let i = 0; i < chunks.length; i++) {
      const isLast = i === chunks.length - 1;
      this.#stream.write(chunks[i], isLast ? sent : undefined);
    }
    if (chunks.length > 1) this.#stream.uncork();
  }
}
