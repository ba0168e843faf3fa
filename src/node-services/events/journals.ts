// Each partition of a service stores its events in a journal, together with the progress of each
// consumer (named subscriber). `Journals` makes the calls of one subscription to those partitions.
// Reads are built-in queries. Writes are consumer "steps": log entries that open a consumer, claim
// (lease) a partition or acknowledge records. Transient errors are retried until the timeout.
//
// A `MachineRange` is a partition with its range of key hashes and the version of that range. An
// answer counts only if no split or merge has changed the range during the call, according to this
// node's partition map.

import { isKommanderError } from '../../base/errors.ts';
import type { SpanRange } from '../../base/hash-spans.ts';
import { waitUnless } from '../../base/wait-unless.ts';
import type { QueryWork, WaitOptions } from '../../node/shared/index.ts';
import { isCutOff, isLeftAlone, waited } from '../../node/shared/index.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { Call } from '../../services/call.ts';
import { resultOf } from '../../services/commands/outcome.ts';
import { type ConsumerStep, consumerCall } from '../../services/service/consumers.ts';
import { callType, encodeCall } from '../../services/service/formats.ts';
import { isQueryError } from '../../services/service/query-errors.ts';
import { sendEncodedQuery, versionAt } from '../calls/encoded-queries.ts';
import type { MachineRange } from '../calls/machine-keys.ts';
import type { ServiceAccess } from '../calls/service-access.ts';

export const retryPauseMs = 100;

/** Partitions that are called at the same time. */
const callCountMax = 32;

export class Journals {
  readonly access: ServiceAccess;
  readonly #limits: WaitOptions & { readonly timeoutMs: number };
  /** Indexes that are known to be committed. A local answer from before them is not used. */
  readonly #knownIndexes = new Map<PartitionId, LogIndex>();

  constructor(access: ServiceAccess, limits: WaitOptions & { readonly timeoutMs: number }) {
    this.access = access;
    this.#limits = limits;
  }

  get limits(): WaitOptions & { readonly timeoutMs: number } {
    return this.#limits;
  }

  isCurrent({ partitionId, rangeVersion }: MachineRange): boolean {
    const now = this.access.keys.ranges().find((each) => each.partitionId === partitionId);
    return now?.rangeVersion === rangeVersion;
  }

  /**
   * Calls `visit` for the partitions that have hashes of `range`, and again for those that a split
   * or merge has changed meanwhile.
   */
  async forEach(range: SpanRange, visit: (part: MachineRange) => Promise<unknown>): Promise<void> {
    const { keys } = this.access;
    // Waits until the service's partitions have been created.
    await keys.whenPartitionsExist(this.#limits);
    const visited = new Set<string>();
    const nameOf = (part: MachineRange): string => `${part.partitionId} ${part.rangeVersion}`;
    for (;;) {
      const parts = keys
        .ranges()
        .filter(({ fromHash, endHash }) => fromHash < range.endHash && range.fromHash < endHash)
        .filter((part) => !visited.has(nameOf(part)))
        .slice(0, callCountMax);
      if (parts.length === 0) return;
      for (const part of parts) visited.add(nameOf(part));
      await Promise.all(parts.map(visit));
    }
  }

  /**
   * Runs one of the library's own queries; undefined if the range has changed. A local read does
   * not wake the partition.
   */
  async read<Value>(
    range: MachineRange,
    query: Pick<Call, 'name' | 'caller'> & { readonly input?: unknown },
    consistency: 'local' | 'linearizable',
  ): Promise<{ readonly value: Value; readonly index: LogIndex } | undefined> {
    const { access } = this;
    const route = access.keys.routeAt(range.fromHash);
    const call = { ...this.#callOf(query.name, query.input), caller: query.caller };
    // Only `_state` runs a query of the application, which may be slow.
    const workLimit = query.name === '_state' && { _work: this.queryWork(0) };
    const { result, index } = await this.withRetries((limits) =>
      sendEncodedQuery(access, route, call, { ...limits, ...workLimit, consistency }),
    );
    if (!this.isCurrent(range)) return undefined;
    if (consistency === 'local' && index < (this.#knownIndexes.get(range.partitionId) ?? 0))
      return await this.read(range, query, 'linearizable');
    return { value: result as Value, index };
  }

  /** The limit for a query of the application, which may run for as long as all attempts. */
  queryWork(expectedMs: number): QueryWork {
    return { timeoutMs: this.#limits.timeoutMs, expectedMs };
  }

  /** @throws CURSOR_GONE, TOO_MANY_CONSUMERS, MACHINE_VERSION */
  async write(range: MachineRange, step: ConsumerStep): Promise<void> {
    const route = this.access.keys.routeAt(range.fromHash);
    const data = encodeCall(this.#callOf(consumerCall, step));
    const attempt = async (limits: WaitOptions): Promise<void> => {
      // If the partition still runs a version that is a plain `apply` function, that would treat
      // the entry as a command that it cannot decode.
      await this.#awaitVersionWithEvents(range, limits);
      // These steps take and renew the claims of the few consumers, which are leases.
      const urgent = { ...limits, _isUrgent: 'always' } as const;
      const { partitionId, index, result } = await route.replicate(callType, data, urgent);
      this.noteIndex(partitionId, index);
      resultOf(result);
    };
    await this.withRetries(attempt);
  }

  /**
   * Writes the progress of a runner (one subscriber of a consumer) to all partitions that have
   * hashes of `range`. After an abort it still makes one attempt, so that the runner's claim is not
   * left behind.
   */
  async report(range: SpanRange, step: ConsumerStep): Promise<void> {
    try {
      await this.forEach(range, (part) => this.write(part, step));
    } catch (error) {
      if (!isKommanderError(error, 'ABORTED')) throw error;
      await this.reportOnce(range, step);
    }
  }

  /**
   * As `report`, but with one attempt, for a runner that ends. If it fails, items are redelivered.
   */
  async reportOnce(range: SpanRange, step: ConsumerStep): Promise<void> {
    const { node, timing } = this.access.owner;
    const singleAttempt = new Journals(this.access, { timeoutMs: timing.attemptMs });
    const writing = singleAttempt.forEach(range, (part) =>
      waitUnless(timing.clock, singleAttempt.write(part, step), () =>
        isLeftAlone(node, part.partitionId),
      ),
    );
    try {
      await waitUnless(timing.clock, writing, () => isCutOff(node));
    } catch (error) {
      if (!isKommanderError(error)) throw error;
    }
  }

  /** Ends early when the node closes. @throws ABORTED */
  async pause(delayMs: number): Promise<void> {
    const { signal } = this.#limits;
    const { timing, lifecycle } = this.access.owner;
    let wake = (): void => {};
    // The timers of a closed node may never fire.
    const waking = { afterClose: () => wake() };
    const timer = timing.clock.setTimer(delayMs, () => wake());
    try {
      await waited<void>({ deadlineMs: Number.POSITIVE_INFINITY, signal }, (wait) => {
        wake = () => wait.succeed();
        lifecycle.attach(waking);
      });
    } finally {
      timer.cancel();
      lifecycle.detach(waking);
    }
  }

  noteIndex(partitionId: PartitionId, index: LogIndex): void {
    this.#knownIndexes.set(partitionId, Math.max(index, this.#knownIndexes.get(partitionId) ?? 0));
  }

  /**
   * Waits for the version switch if the partition still runs a plain first version (`isPlain`: it
   * has only `apply`, and no events).
   */
  async #awaitVersionWithEvents({ fromHash }: MachineRange, limits: WaitOptions): Promise<void> {
    const { access } = this;
    const route = access.keys.routeAt(fromHash);
    if (!access.versions.oldest.isPlain || (access.seenVersions.get(route.partitionId) ?? 0) > 1)
      return;
    const found = await versionAt(access, route, limits);
    if (found.version === 1)
      await access.owner.awaitSwitch({ ...found, command: 'subscribe' }, limits);
  }

  #callOf(name: string, input?: unknown): Call {
    const { oldest, newest } = this.access.versions;
    const firstVersion = oldest.number;
    return { name, key: '', firstVersion, lastVersion: newest.number, inputs: [input] };
  }

  /** Retries a call after transient errors, until the timeout. */
  async withRetries<Result>(attempt: (limits: WaitOptions) => Promise<Result>): Promise<Result> {
    const { clock, attemptMs } = this.access.owner.timing;
    const { signal } = this.#limits;
    const { timeoutMs } = this.#limits;
    let deadlineMs = clock.monotonicMs() + timeoutMs;
    for (let isFirst = true; ; isFirst = false) {
      const beganMs = clock.monotonicMs();
      const restMs = Math.max(1, Math.floor(deadlineMs - beganMs));
      try {
        return await attempt({ ...this.#limits, timeoutMs: Math.min(attemptMs, restMs) });
      } catch (error) {
        const isTransient = isKommanderError(error) && (error.retryable || error.mayHaveCommitted);
        // A result that is too large would fill the heap again and again.
        if (!isTransient || (isQueryError(error) && error.code === 'MEMORY_FULL')) throw error;
        // The answer of a slow query may be lost, which shows only when all its time has passed.
        const isOverdue = timeoutMs > attemptMs && clock.monotonicMs() - beganMs > timeoutMs;
        if (isFirst && isOverdue && isKommanderError(error, 'PEER_UNAVAILABLE'))
          deadlineMs = clock.monotonicMs() + timeoutMs;
        if (signal?.aborted || clock.monotonicMs() + retryPauseMs >= deadlineMs) throw error;
      }
      await this.pause(retryPauseMs);
    }
  }
}
