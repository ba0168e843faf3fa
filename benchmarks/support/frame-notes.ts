// When the frames of a node were sent and when they arrived, noted around its transport. Frames
// carry a timestamp that their sender gives out once, so that the notes of two processes can be put
// together; both read the machine's one clock.

import { existsSync, readFileSync } from 'node:fs';
import type { NodeId } from '../../src/index.ts';
import type { Timestamp } from '../../src/ports/clock.ts';
import type { Lane, Transport } from '../../src/ports/transport.ts';
import { type WatchedFrame, watchedTransport } from './watched-transport.ts';

export interface FrameNote {
  /** The other node. */
  readonly peer: NodeId;
  readonly lane: Lane;
  readonly timestamp: Timestamp;
  /** On the monotonic clock that all processes of the machine share. */
  readonly atMs: number;
  /**
   * Since the process began: how long its event loop's thread could have worked and had no core.
   * Linux only, else 0.
   */
  readonly coreWaitMs: number;
  /** It holds a heartbeat of partition 1. */
  readonly isHeartbeat: boolean;
}

export interface FrameNotes {
  readonly sent: readonly FrameNote[];
  readonly received: readonly FrameNote[];
  /** Processor time of the process meanwhile. */
  readonly cpuMicros: number;
}

/** Frames of each kind that are noted between `start` and `stop`. */
const notesMax = 1_000_000;

export class FrameNotebook {
  /** Of the watched transport, also while nothing is noted. */
  sentCounts: { readonly frameCount: number; readonly messageCount: number } | undefined;
  #cpuSince = process.cpuUsage();
  #notes: { readonly sent: FrameNote[]; readonly received: FrameNote[] } | undefined;

  start(): undefined {
    this.#notes = { sent: [], received: [] };
    this.#cpuSince = process.cpuUsage();
  }

  stop(): FrameNotes {
    const notes = this.#notes ?? { sent: [], received: [] };
    this.#notes = undefined;
    const { user, system } = process.cpuUsage(this.#cpuSince);
    return { ...notes, cpuMicros: user + system };
  }

  /** A transport that does what `transport` does, and is watched. */
  watch(transport: Transport): Transport {
    const counts = { frameCount: 0, messageCount: 0 };
    this.sentCounts = counts;
    return watchedTransport(transport, (way, watched) => {
      if (way === 'sent') {
        counts.frameCount += 1;
        counts.messageCount += watched.frame.items.length;
      }
      note(this.#notes?.[way], watched);
    });
  }
}

function note(notes: FrameNote[] | undefined, { peer, lane, frame }: WatchedFrame): void {
  if (notes === undefined || notes.length === notesMax) return;
  const { timestamp, items } = frame;
  const isHeartbeat = items.some(
    (item) => item.kind === 'raft' && item.partitionId === 1 && item.message.type === 'heartbeat',
  );
  const atMs = Number(process.hrtime.bigint()) / 1e6;
  notes.push({ peer, lane, timestamp, atMs, coreWaitMs: coreWaitMs(), isHeartbeat });
}

const schedulerFile = '/proc/self/schedstat';
const hasSchedulerFile = existsSync(schedulerFile);

function coreWaitMs(): number {
  if (!hasSchedulerFile) return 0;
  const [, waitNanos] = readFileSync(schedulerFile, 'utf8').split(' ');
  return Number(waitNanos) / 1e6;
}
