// Runs the life of a raw machine's store (`openReplicaStore`): opens it before the machine is first
// used, closes it with the node, and deletes it when its replica has left. This happens in the
// thread of the machine. `store-files.ts` has the layout of the directories.

import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { assert } from '../../../base/assert.ts';
import { invalidOption, isKommanderError, KommanderError } from '../../../base/errors.ts';
import { messageOf } from '../../../base/thrown.ts';
import { waitAtMost } from '../../../base/wait-unless.ts';
import { discardPath } from '../../../ports/file-system.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { NodeSettings } from '../../shared/index.ts';
import {
  claimStoreFolder,
  isForeignFolder,
  removeStoreFolder,
  storeFolderOf,
} from './store-files.ts';
import { lockStoreFolder } from './store-folder-lock.ts';
import { checkStateDirectory } from './store-home.ts';

/** The store is closed after this time even if a call of its machine has not ended. */
export const runningCallsMsMax = 10_000;

const storeMethods = [
  'apply',
  'appliedIndex',
  'snapshot',
  'restore',
  'snapshotRange',
  'restoreRange',
  'query',
  'stateDigest',
  'agenda',
  'tryVersion',
] as const;

/**
 * The machine as the node calls it: each call finds the store open.
 * @throws INVALID_OPTION
 */
export function withManagedStore(
  settings: NodeSettings,
  machine: StateMachine,
  { partitionId, option }: { readonly partitionId: PartitionId; readonly option: string },
): StateMachine {
  for (const name of ['openReplicaStore', 'closeReplicaStore', 'appliedIndex'] as const)
    if (typeof machine[name] !== 'function')
      throw invalidOption(
        option,
        `returned a state machine for partition ${partitionId} without ${name}(): a store that the node opens needs openReplicaStore(), closeReplicaStore() and appliedIndex()`,
      );
  checkStateDirectory(settings.storeHome);
  const store = new ManagedStore(settings, machine, partitionId);
  const methods = storeMethods
    .filter((name) => machine[name] !== undefined)
    .map((name) => [name, (...given: unknown[]) => store.call(name, given)]);
  return {
    ...(Object.fromEntries(methods) as StateMachine),
    ...(machine.resultCodec && { resultCodec: machine.resultCodec }),
    ...(machine.accepts && { accepts: machine.accepts.bind(machine) }),
    ...(machine.freesMemory && { freesMemory: machine.freesMemory.bind(machine) }),
    ...(machine.memoryUse && {
      memoryUse: () => (store.isOpen && machine.memoryUse?.()) || { stateBytes: undefined },
    }),
    concurrentSnapshots: machine.concurrentSnapshots === true,
    recallsResults: machine.recallsResults === true,
    _deleteStore: () => store.delete(),
  };
}

class ManagedStore {
  /** Whether `openReplicaStore` has succeeded, and the store was not closed since. */
  isOpen = false;
  readonly #settings: NodeSettings;
  readonly #machine: StateMachine;
  readonly #partitionId: PartitionId;
  readonly #runningCalls = new Set<Promise<unknown>>();
  /** Only `restore` opens a deleted store again, and nothing opens that of a closed node. */
  #stage: 'inUse' | 'deleted' | 'closed' = 'inUse';
  #opening: Promise<void> | undefined;
  #closing: Promise<void> | undefined;
  #temporaryPath: string | undefined;
  #unlock: (() => void) | undefined;

  constructor(settings: NodeSettings, machine: StateMachine, partitionId: PartitionId) {
    this.#settings = settings;
    this.#machine = machine;
    this.#partitionId = partitionId;
  }

  async call(name: (typeof storeMethods)[number], given: unknown[]): Promise<unknown> {
    if (name === 'restore' && this.#stage === 'deleted') {
      this.#stage = 'inUse';
      this.#opening = this.#closing = undefined;
    }
    if (this.#stage !== 'inUse') throw this.#failure('is closed');
    this.#opening ??= this.#open();
    const method = Reflect.get(this.#machine, name) as (...given: unknown[]) => unknown;
    const running = this.#opening.then(() => method.apply(this.#machine, given));
    this.#runningCalls.add(running);
    return await running.finally(() => this.#runningCalls.delete(running));
  }

  /** Never rejects: the log has every entry that the store has not made durable. */
  async close(): Promise<void> {
    this.#stage = 'closed';
    await this.#closeOnce().catch((error: unknown) => {
      const fields = { partitionId: this.#partitionId, error };
      this.#settings.logger({ level: 'error', name: 'replica-not-released', fields });
    });
  }

  async delete(): Promise<void> {
    if (this.#stage === 'closed') return;
    this.#stage = 'deleted';
    await this.#closeOnce();
    await removeStoreFolder(this.#settings.storeHome, this.#partitionId);
    this.#settings.storeHome.stores.delete(this);
  }

  async #open(): Promise<void> {
    const { storeHome } = this.#settings;
    const id = this.#partitionId;
    storeHome.stores.add(this);
    try {
      if (storeHome.directory === undefined) {
        this.#temporaryPath = mkdtempSync(join(tmpdir(), 'kommander-store-'));
        return await this.#openIn(this.#temporaryPath);
      }
      const { path, dataPath } = storeFolderOf(storeHome.directory, id);
      this.#unlock = await lockStoreFolder(storeHome, path);
      if (await isForeignFolder(storeHome, id))
        throw this.#failure(
          `in ${path} belongs to another log. It is from another partition or cluster, or the log was emptied or restored. Correct the option stateDirectory. If the cluster or a backup has the data, you may move that folder away instead, and start with an empty store`,
        );
      await claimStoreFolder(storeHome, id);
      await this.#openIn(dataPath);
    } catch (cause) {
      if (isKommanderError(cause, 'APPLY_FAILED')) throw cause;
      if (isKommanderError(cause, 'WAL_LOCKED'))
        throw this.#failure(
          `in ${storeHome.directory} is in use by another node. Give each node a stateDirectory of its own`,
          cause,
        );
      throw this.#failure(
        `cannot be opened by openReplicaStore(): ${messageOf(cause)}. Check its disk. If it is damaged, move its folder out of stateDirectory, and the node rebuilds it from the log or a peer`,
        cause,
      );
    }
  }

  async #openIn(path: string): Promise<void> {
    assert(!this.isOpen, 'a store is closed before it is opened again');
    await this.#machine.openReplicaStore?.(path);
    this.isOpen = true;
  }

  #closeOnce(): Promise<void> {
    this.#closing ??= (async () => {
      await Promise.allSettled([this.#opening]);
      await waitAtMost(
        this.#settings.clock,
        runningCallsMsMax,
        Promise.allSettled(this.#runningCalls),
      );
      const wasOpen = this.isOpen;
      this.isOpen = false;
      try {
        if (wasOpen) await this.#machine.closeReplicaStore?.();
      } finally {
        this.#unlock?.();
      }
      if (this.#temporaryPath !== undefined) discardPath(this.#temporaryPath);
    })();
    return this.#closing;
  }

  #failure(what: string, cause?: unknown): KommanderError {
    const partitionId = this.#partitionId;
    return new KommanderError(`the store of partition ${partitionId} ${what}`, {
      code: 'APPLY_FAILED',
      details: { partitionId },
      cause,
    });
  }
}
