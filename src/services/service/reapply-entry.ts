// Applies an entry a second time, for a store that has lost the entry's changes after the caller
// was answered. The node already knows the outcome, the bugs and the changed keys, so the second
// run reports nothing.

import type { CommittedEntry } from '../../ports/state-machine.ts';
import { noOutcomes } from '../commands/recent-outcomes.ts';
import { applyEntry, type Replica } from './apply-entry.ts';
import { recordCodeId } from './code-ids.ts';
import { SchemaRunner } from './messages/schema-runner.ts';

/** @returns as `applyEntry` */
export function repeatEntry(replica: Replica, entry: CommittedEntry): unknown {
  const { versions, store } = replica;
  const { machine, read } = replica.instance;
  const instance = { machine, read, state: store.state, outcomes: noOutcomes() };
  const silentReplica = {
    versions,
    store,
    instance,
    failedTimers: {},
    schemas: new SchemaRunner(),
  };
  const outcome = applyEntry(silentReplica, entry);
  if (versions.newest.definition._code !== undefined) recordCodeId(versions, store.header);
  return outcome;
}
