// A node refuses writes when memory is short. With the option `worker`, the states are in the heap
// of the application's thread, so the node's thread must ask there for the figures. But the node
// reads its gauge synchronously. So `read` returns the figures of the last answer, and asks for new
// ones.

import type { Layers } from '../../node/layers.ts';
import type { WriteArguments } from '../../node/replica/calls/arguments.ts';
import { memoryRefusalOf } from '../../node/replica/memory/admission.ts';
import type { WriteOptions } from '../../node/shared/api/calls.ts';
import type { MemoryGauge, MemoryNeeds, MemoryReading } from '../../ports/memory-gauge.ts';
import type { MemoryUse, ProposalInput } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { ChannelToApplication } from '../protocol.ts';

export class StandInGauge implements MemoryGauge {
  readonly _isDefault: boolean = true;
  readonly uses: Map<PartitionId, MemoryUse> = new Map();
  readonly #channel: ChannelToApplication;
  #reading: MemoryReading = {
    heapBytes: 0,
    heapLimitBytes: 1,
    residentBytes: 0,
    residentLimitBytes: 1,
  };
  #isRequestPending = false;
  #restoreNeeds: MemoryNeeds | undefined;

  constructor(channel: ChannelToApplication) {
    this.#channel = channel;
  }

  read(needs: MemoryNeeds | undefined): MemoryReading {
    if (needs?.phase === 'restoring') this.#restoreNeeds = needs;
    if (!this.#isRequestPending) void Promise.allSettled([this.refresh(needs)]);
    return this.#reading;
  }

  /**
   * Passes on the chunks of a state that is being restored. Once the heap is half full, it waits
   * after each chunk until the application has consumed it, and measures again. The node aborts a
   * restore just before the heap is exhausted, and stale figures would show that too late.
   */
  async *measuring(
    pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
    drained: () => Promise<unknown>,
  ): AsyncGenerator<Uint8Array> {
    for await (const piece of pieces) {
      yield piece;
      if (this.#reading.heapBytes < this.#reading.heapLimitBytes / 2) continue;
      await drained();
      await this.refresh(this.#restoreNeeds);
    }
  }

  /** Rejects when the channel is closed. */
  async refresh(needs?: MemoryNeeds): Promise<void> {
    this.#isRequestPending = true;
    const { reading, uses } = await this.#channel.call('memory', needs).finally(() => {
      this.#isRequestPending = false;
    });
    this.#reading = reading ?? this.#reading;
    for (const [id, use] of uses) this.uses.set(id, use);
  }
}

/**
 * Makes a write. If the node would refuse the write for lack of memory, the real machine is first
 * asked whether the write frees memory, in which case it may pass. The real machine is in the
 * application's thread, so its stand-in here cannot answer that synchronously.
 */
export function withFreeing<Result>(
  { channel, layers }: { readonly channel: ChannelToApplication; readonly layers: Layers },
  id: PartitionId,
  given: WriteArguments,
  write: (...given: WriteArguments) => Promise<Result>,
): Promise<Result> {
  const partition = layers.replicas.partitions.get(id);
  if (
    partition?.machine?.freesMemory === undefined ||
    memoryRefusalOf(layers.replicas, partition) === undefined
  )
    return write(...given);
  const [first, second, third] = given;
  const isBatch = typeof first !== 'string';
  const entries = isBatch ? first : [{ type: first, data: second } as ProposalInput];
  return channel.call('areFreeing', id, entries).then((frees) => {
    if (!frees) return write(...given);
    const options = { ...((isBatch ? second : third) as WriteOptions), frees };
    return isBatch ? write(first, options) : write(first, second, options);
  });
}
