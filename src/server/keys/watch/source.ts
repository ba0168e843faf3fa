// Fetches the changes of keys for all watchers of a server (clients that follow keys, as with
// etcd's watch). A watcher asks for the changes in a range of key hashes after a version (`after`),
// and gets a page: those changes up to the version `through`. The query goes to the owner, the
// partition that has the start of the range now. Watchers that ask for the same changes at the same
// time share the answer.
//
// When a page has reached the latest change (`isLast`), an alarm is set: one subscription to the
// partition's log, for all watchers. It waits for the next entry, calls `onChange`, and ends. The
// watchers then ask again.

import { setMaxListeners } from 'node:events';
import { must } from '../../../base/assert.ts';
import { countBefore } from '../../../base/binary-search.ts';
import { decode, encode } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { nextTurn } from '../../../base/sleep.ts';
import {
  type Clock,
  type Hashes,
  hashOfKey,
  type KeyRouting,
  type KommanderNode,
  type PartitionId,
  type QueryOptions,
} from '../../../index.ts';
import { isRenewal } from '../store/extended-command.ts';
import { keyMapOf } from '../store/key-partitions.ts';
import {
  type Change,
  type ChangesPage,
  type ChangesQuery,
  changesCodec,
  pageCodec,
  type WatchQuery,
  watchQueryCodec,
} from '../store/watch-queries.ts';
import { revisionGone } from './revision.ts';

/**
 * Milliseconds that a partition may be unavailable before the watchers are told to try elsewhere.
 */
export const unavailableMsMax = 5_000;

/**
 * The renewal of a lease changes no key, so an alarm ignores it. But a watcher that is never woken
 * keeps its old position, while the log is compacted past it. So after this many renewals in a row,
 * the alarm fires all the same.
 */
export const passedRenewalsMax = 1_024;

export interface SourceOptions {
  readonly node: KommanderNode;
  readonly clock: Clock;
  /** These hashes may have changed since their last page. */
  readonly onChange: (range: Hashes) => void;
  /** Changes may go unnoticed from now on. */
  readonly onFailure: (error: unknown) => void;
}

interface Owner extends Hashes {
  readonly partitionId: PartitionId;
  readonly rangeVersion: number;
}

export class ChangeSource {
  readonly #options: SourceOptions;
  readonly #closing = new AbortController();
  readonly #keyRouting: KeyRouting;
  readonly #pending = new Map<string, Promise<ChangesPage>>();
  /** The log subscriptions that wait for an entry after `index`. */
  readonly #logSubscriptions = new Map<PartitionId, Owner & { readonly index: number }>();
  #owners: readonly Owner[] | undefined;
  readonly #forgetOwners = (): void => {
    this.#owners = undefined;
  };

  constructor(options: SourceOptions) {
    this.#options = options;
    this.#keyRouting = options.node.partitionMap().keyRouting;
    setMaxListeners(0, this.#closing.signal);
    options.node.on('partitionsChanged', this.#forgetOwners);
  }

  close(): void {
    this.#options.node.off('partitionsChanged', this.#forgetOwners);
    this.#closing.abort();
  }

  /** Ascending by their hashes. */
  owners(): readonly Owner[] {
    this.#owners ??= keyMapOf(this.#options.node)
      .partitions.flatMap(({ partitionId, rangeVersion, range }) =>
        range === undefined ? [] : { partitionId, rangeVersion, ...range },
      )
      .sort((one, other) => one.fromHash - other.fromHash);
    return this.#owners;
  }

  hashOf(key: string): number {
    return hashOfKey(key, this.#keyRouting);
  }

  /**
   * A page with only the changes of its hashes.
   * @throws REVISION_GONE, and as a read
   */
  changes(query: ChangesQuery): Promise<ChangesPage> {
    const ask = (): Promise<ChangesPage> =>
      this.#withOwner(query, (owner, endHash) => this.#pageOf(owner, { ...query, endHash }));
    // A query for the present version is not shared: one that began earlier might miss a write.
    if (query.after === undefined) return ask();
    const name = `${query.fromHash} ${query.endHash} ${query.after}`;
    const page = this.#pending.get(name) ?? ask().finally(() => this.#pending.delete(name));
    this.#pending.set(name, page);
    return page;
  }

  /**
   * The next present keys of the hashes up to `endHash`, and the key to continue after, unless they
   * are the last.
   */
  values(
    range: Hashes,
    selection: { readonly prefix: string; readonly after: string | undefined },
  ): Promise<{ endHash: number; changes: readonly Change[]; after: string | undefined }> {
    return this.#withOwner(range, async (owner, endHash) => {
      const { answer } = await this.#query(owner, { kind: 'values', ...selection }, {});
      const all = decode(changesCodec, answer);
      return {
        endHash,
        changes: this.#changesWithin({ ...range, endHash }, all),
        after: all.at(-1)?.key,
      };
    });
  }

  /**
   * Asks the owner of the first hash. The request is repeated only after a completed split or merge
   * of that partition.
   */
  async #withOwner<Result>(
    { fromHash, endHash }: Hashes,
    ask: (owner: Owner, endHash: number) => Promise<Result>,
  ): Promise<Result> {
    // Yield to the event loop first. A local replica answers without any I/O, so thousands of
    // watchers in a row would block the node.
    await nextTurn(this.#options.clock);
    for (;;) {
      const owner = this.ownerOf(fromHash);
      const [outcome] = await Promise.allSettled([ask(owner, Math.min(endHash, owner.endHash))]);
      if (this.ownerOf(fromHash).rangeVersion !== owner.rangeVersion) continue;
      if (outcome.status === 'rejected') throw outcome.reason;
      return outcome.value;
    }
  }

  ownerOf(hash: number): Owner {
    const owners = this.owners();
    return must(owners[countBefore(owners, (each) => each.endHash <= hash)], 'a hash has an owner');
  }

  async #pageOf(owner: Owner, query: ChangesQuery): Promise<ChangesPage> {
    // Try a local read first. A replica that lacks the requested version may only be behind or cut
    // off, so then try a linearizable read.
    for (const consistency of ['local', 'linearizable'] as const) {
      if (consistency === 'local' && query.after === undefined) continue;
      const { answer, index } = await this.#query(
        owner,
        { kind: 'changes', ...query },
        { consistency },
      );
      let page = decode(pageCodec, answer);
      if (consistency !== 'local') page ??= await this.#pageFromOtherReplicas(owner, query);
      if (page === undefined || page.through < (query.after ?? 0)) continue;
      if (page.isLast) void this.#setAlarm(owner, index);
      return {
        ...page,
        changes: this.#changesWithin({ ...query, endHash: page.endHash }, page.changes),
      };
    }
    throw revisionGone('the cluster has not reached it');
  }

  /**
   * Called when the replica that was asked no longer has the changes. Asks every replica in turn,
   * because one that has restarted or installed a snapshot has a shorter history than others.
   */
  async #pageFromOtherReplicas(owner: Owner, query: ChangesQuery): Promise<ChangesPage> {
    let failure = revisionGone('the changes after it are no longer kept');
    for (const { nodeId: replica } of this.#options.node.status({ limit: 0 }).roster) {
      try {
        const options = { consistency: 'local', replica } as const;
        const { answer } = await this.#query(owner, { kind: 'changes', ...query }, options);
        const page = decode(pageCodec, answer);
        if (page && page.through > (query.after ?? 0)) return { ...page, isLast: false };
      } catch (error) {
        if (!isKommanderError(error)) throw error;
        if (error.code === 'PARTITION_MOVED') failure = error;
      }
    }
    throw failure;
  }

  async #query(
    { partitionId }: Owner,
    query: WatchQuery,
    options: QueryOptions,
  ): ReturnType<KommanderNode['query']> {
    const all = { ...options, timeoutMs: unavailableMsMax, signal: this.#closing.signal };
    return await this.#options.node.query(partitionId, encode(watchQueryCodec, query), all);
  }

  /** Reports the first entry after `index` that may change keys. Never rejects. */
  async #setAlarm(owner: Owner, index: number): Promise<void> {
    const { node, onChange, onFailure } = this.#options;
    const { partitionId, rangeVersion } = owner;
    const earlier = this.#logSubscriptions.get(partitionId);
    if (earlier?.rangeVersion === rangeVersion && earlier.index <= index) return;
    const alarm = { ...owner, index };
    this.#logSubscriptions.set(partitionId, alarm);
    const { signal } = this.#closing;
    try {
      const options = { from: index + 1, steps: true, signal, timeoutMs: unavailableMsMax };
      let passedCount = 0;
      for await (const entry of node.entries(partitionId, options))
        if (!isRenewal(entry) || ++passedCount > passedRenewalsMax) break;
    } catch (error) {
      const meansChange =
        isKommanderError(error, 'KEYS_MOVED') || isKommanderError(error, 'ENTRIES_COMPACTED');
      if (!meansChange && !signal.aborted) onFailure(error);
    }
    if (this.#logSubscriptions.get(partitionId) === alarm)
      this.#logSubscriptions.delete(partitionId);
    onChange(owner);
  }

  #changesWithin({ fromHash, endHash }: Hashes, changes: readonly Change[]): readonly Change[] {
    return changes.filter(({ key }) => {
      const hash = this.hashOf(key);
      return fromHash <= hash && hash < endHash;
    });
  }
}
