// Replays the partitions of one service in memory while a restore reads them, so that the command
// can report on their state at the recovery point. The report must never cost the restore: if the
// replay fails, or needs too much memory or time, it is given up.

import { getHeapStatistics } from 'node:v8';
import { machineField } from '../../cluster/partition-map.ts';
import { machinePart } from '../../node/shared/formats/snapshot-descriptor.ts';
import type { StateMachine } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { instanceOf } from '../../services/machine.ts';
import { systemClock } from '../../time/system-clock.ts';
import { commandsIn } from './commands.ts';
import { bytesIn, type Content, type RestoreSource, type SourceCopy } from './source.ts';

/** `heapBytesPerByte` is a generous estimate of what a byte of a snapshot takes when it is read. */
export const replayLimits = { msMax: 60_000, heapShareMax: 0.5, heapBytesPerByte: 8 } as const;

/** The replay of one service for one restore. */
export class ReplayedStates {
  readonly #name: string;
  readonly #factory: (partitionId: PartitionId) => StateMachine;
  /** Undefined once the replay is given up. */
  #machines: Map<SourceCopy, StateMachine> | undefined = new Map();
  #spentMs = 0;

  constructor(name: string, factory: (partitionId: PartitionId) => StateMachine) {
    this.#name = name;
    this.#factory = factory;
  }

  /** The same source, whose contents are replayed as they are read. */
  observe(source: RestoreSource): RestoreSource {
    return { ...source, contents: () => this.#contentsOf(source) };
  }

  /** What `read` finds in the state of each partition; undefined if the replay was given up. */
  read<Found>(read: (state: never) => Found): Found[] | undefined {
    const readIn = (machine: StateMachine): Found => read(instanceOf(machine)?.state as never);
    try {
      return this.#machines && Array.from(this.#machines.values(), readIn);
    } catch {
      // The state is that of another service with this name.
      return undefined;
    }
  }

  async *#contentsOf(source: RestoreSource): AsyncGenerator<Content, undefined> {
    for await (const content of source.contents()) {
      const { copy } = content;
      const isWanted = machineField(source.map, copy.partitionId).machine === this.#name;
      if (!isWanted || !this.#hasRoomFor(content)) yield content;
      else if ('entries' in content) {
        yield content;
        await this.#replay(copy, (machine) => machine.apply(commandsIn(copy, content.entries)));
      } else if (content.pieces === undefined) yield content;
      else {
        const chunks: Buffer[] = [];
        for await (const chunk of content.pieces) chunks.push(Buffer.from(chunk));
        const bytes = Buffer.concat(chunks);
        yield { copy, pieces: streamOf(bytes) };
        await this.#replay(copy, (machine) => restoreState(machine, copy, bytes));
      }
    }
  }

  #hasRoomFor(content: Content): boolean {
    const { msMax, heapShareMax, heapBytesPerByte } = replayLimits;
    const { used_heap_size: usedBytes, heap_size_limit: limitBytes } = getHeapStatistics();
    const bytes = 'pieces' in content ? bytesIn(content.copy.state?.parts ?? []) : 0;
    const fits = usedBytes + heapBytesPerByte * bytes < heapShareMax * limitBytes;
    if (!fits || this.#spentMs >= msMax) this.#machines = undefined;
    return this.#machines !== undefined;
  }

  async #replay(copy: SourceCopy, work: (machine: StateMachine) => unknown): Promise<void> {
    const startMs = systemClock.monotonicMs();
    const machine = this.#machines?.get(copy) ?? this.#factory(copy.partitionId);
    this.#machines?.set(copy, machine);
    try {
      await work(machine);
    } catch {
      // The backup has another service under this name, or a later version of this one.
      this.#machines = undefined;
    }
    this.#spentMs += systemClock.monotonicMs() - startMs;
  }
}

async function restoreState(machine: StateMachine, copy: SourceCopy, all: Buffer): Promise<void> {
  let start = 0;
  for (const { name, byteLength } of copy.state?.parts ?? []) {
    const bytes = all.subarray(start, start + byteLength);
    start += byteLength;
    if (name !== machinePart) continue;
    await machine.restore?.({
      byteLength,
      bytes: async () => bytes,
      [Symbol.asyncIterator]: () => streamOf(bytes),
    });
  }
}

async function* streamOf(bytes: Uint8Array): AsyncGenerator<Uint8Array, undefined> {
  const chunkBytes = 1_048_576;
  for (let at = 0; at < bytes.byteLength; at += chunkBytes)
    yield bytes.subarray(at, at + chunkBytes);
}
