// Sends the frames (batches of messages) of one stream: encodes and signs them, and writes them or
// lets them wait, with a limit of frames and bytes. Frames beyond the limit are dropped, and Raft
// sends their content again. Bytes that the stream has buffered count too.

import type { Writable } from 'node:stream';
import { must } from '../../base/assert.ts';
import type { Frame } from '../../ports/transport.ts';
import type { EncodedFrame } from '../frames/frame-encoder.ts';
import { type FrameSender, type LaneTarget, reportOversized } from '../outbound/peer-lane.ts';
import type { NetworkNode } from '../shared/network-node.ts';
import { FrameSigner } from './frame-signature.ts';
import { sealPrefix } from './grpc-framing.ts';

/**
 * Bytes that the stream may buffer. Further frames wait in this queue, where each one is counted.
 */
const streamBytesMax = 1_048_576;

interface WaitingFrame {
  readonly frame: EncodedFrame;
  /** Called when the stream has sent it, or is destroyed. */
  readonly onSent: (() => void) | undefined;
}

export interface SendQueueOptions {
  readonly target: LaneTarget;
  readonly stream: Writable;
  /** Signs frames; undefined without a shared secret. */
  readonly key: Uint8Array | undefined;
}

/** The queue of one stream. */
export class SendQueue implements FrameSender {
  readonly #node: NetworkNode;
  readonly #target: LaneTarget;
  readonly #stream: Writable;
  readonly #signer: FrameSigner | undefined;
  #frames: WaitingFrame[] = [];
  /** Index of the next frame to write. */
  #head = 0;
  /** Bytes of the frames from the head on. Invariant: 0 exactly if there is none. */
  #bytes = 0;
  /** `end` was called. */
  #isEnding = false;

  constructor(node: NetworkNode, { target, stream, key }: SendQueueOptions) {
    this.#node = node;
    this.#target = target;
    this.#stream = stream;
    this.#signer = key && new FrameSigner(key);
    stream.on('drain', () => this.#flush());
  }

  get waitingCount(): number {
    return this.#frames.length - this.#head;
  }

  trySend(frame: Frame, sent: (() => void) | undefined): boolean {
    const { counters, encoder } = this.#node;
    // Checked first, so that nothing is encoded for a peer that does not read.
    if (this.#bytes + this.#stream.writableLength > 0 && !this.#hasRoom(1)) {
      counters.framesDropped += 1;
      return false;
    }
    const { frames, oversizedCount } = encoder.encode(frame);
    let droppedCount = oversizedCount;
    for (let at = 0; at < frames.length; at++) {
      const encoded = frames[at] as EncodedFrame;
      const bufferedBytes = this.#stream.writableLength;
      // A frame that is larger than the limit is sent alone.
      if (this.#bytes + bufferedBytes > 0 && !this.#hasRoom(encoded.byteLength)) {
        droppedCount += 1;
        continue;
      }
      const signed = this.#signer === undefined ? encoded : this.#signer.sign(encoded);
      sealPrefix(signed);
      const isLast = at === frames.length - 1 && droppedCount === 0;
      if (this.#bytes === 0 && bufferedBytes < streamBytesMax) {
        this.#write(signed, isLast ? sent : undefined);
      } else {
        this.#frames.push({ frame: signed, onSent: isLast ? sent : undefined });
        this.#bytes += signed.byteLength;
      }
      counters.framesSent += 1;
      counters.bytesSent += encoded.byteLength;
    }
    counters.framesDropped += droppedCount;
    if (oversizedCount > 0) reportOversized(this.#node, this.#target, oversizedCount);
    return droppedCount === 0;
  }

  /** Ends the stream when everything is written. No frame may be added afterwards. */
  end(): void {
    this.#isEnding = true;
    // The peer may close the stream before it has taken everything.
    this.#stream.on('close', () => {
      this.#node.counters.framesDropped += this.waitingCount;
    });
    this.#flush();
  }

  #hasRoom(byteLength: number): boolean {
    const { outboxFramesMax, outboxBytesMax } = this.#node.settings;
    const waitingBytes = this.#bytes + this.#stream.writableLength;
    return this.waitingCount < outboxFramesMax && waitingBytes + byteLength <= outboxBytesMax;
  }

  #flush(): void {
    while (this.#bytes > 0 && this.#stream.writableLength < streamBytesMax) {
      const next = must(this.#frames[this.#head++], 'the queue has frames from its head on');
      this.#bytes -= next.frame.byteLength;
      this.#write(next.frame, next.onSent);
    }
    if (this.#head * 2 >= this.#frames.length) {
      this.#frames = this.#frames.slice(this.#head);
      this.#head = 0;
    }
    if (this.#isEnding && this.#bytes === 0) this.#stream.end();
  }

  /** Writes a frame with one system call. */
  #write({ chunks }: EncodedFrame, sent: (() => void) | undefined): void {
    if (chunks.length > 1) this.#stream.cork();
    for (let i = 0; i < chunks.length; i++) {
      const isLast = i === chunks.length - 1;
      this.#stream.write(chunks[i], isLast ? sent : undefined);
    }
    if (chunks.length > 1) this.#stream.uncork();
  }
}
