// The disk of a replica in the search. It keeps only what the core says that it must. For the sake
// of the checks, a log and a snapshot have all their entries from index 1 on.

import { type ConfChange, decodeConfChange } from '../../../src/raft/conf-change.ts';
import { changedConfState } from '../../../src/raft/membership.ts';
import type { StorageAppend } from '../../../src/raft/ready.ts';
import {
  type ConfState,
  type Entry,
  EntryKind,
  type HardState,
  payloadOf,
  type Snapshot,
} from '../../../src/raft/types.ts';
import { intern } from './values.ts';

export type Log = readonly Entry[];
type Base = Snapshot & { readonly log: Log };

export interface Disk {
  readonly hardState: HardState;
  readonly base: Base;
  readonly log: Log;
  /** The members with which the replica would campaign after a restart. */
  readonly members: ConfState;
  /** Higher for a log that is more up to date (§5.4.1). */
  readonly rank: number;
}

export function diskOf(hardState: HardState, base: Base, log: Log): Disk {
  return intern({ hardState, base, log }, () => ({
    members: membersAt(base, log, hardState.commitIndex),
    rank: (log.at(-1)?.term ?? 0) * 1_000 + log.length,
  }));
}

export function snapshotOf(log: Log, confState: ConfState): Base {
  const term = log.at(-1)?.term ?? 0;
  return intern({ index: log.length, term, confState, data: new Uint8Array(0), log });
}

export function diskAfter(disk: Disk, request: StorageAppend): Disk {
  const { hardState = disk.hardState, snapshot = disk.base, mustSync, mustKeepCommit } = request;
  const isPromise =
    hardState.term !== disk.hardState.term || hardState.votedFor !== disk.hardState.votedFor;
  const kept = mustKeepCommit || (mustSync && isPromise) ? hardState : disk.hardState;
  return diskOf(kept, snapshot as Base, logAfter(disk.log, request));
}

export function logAfter(log: Log, { snapshot, entries }: StorageAppend): Log {
  const before = snapshot === undefined ? log : (snapshot as Base).log;
  const keptCount = (entries[0]?.index ?? Infinity) - 1;
  return [...before.slice(0, keptCount), ...entries.map((entry) => intern(entry))];
}

export function membersAt(base: Snapshot, log: Log, index: number): ConfState {
  const changes = log.slice(base.index, index).filter(isChange).map(changeIn);
  return changes.reduce(changedConfState, base.confState);
}

export function isChange({ kind }: Entry): boolean {
  return kind === EntryKind.confChange;
}

export function changeIn(entry: Entry): ConfChange {
  return decodeConfChange(payloadOf(entry));
}
