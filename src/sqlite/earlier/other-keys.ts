// Before the step `transact`: reports a command that updates or deletes a row whose partition key
// is not the command's own. Such a command works only until a split takes that row away. The
// command keeps its effect, but counts as a bug, and its partition is not split as long as the
// partition runs this version of the service.

import type { CommandEntry } from '../../services/definition.ts';
import type { Instance } from '../../services/instance.ts';
import { noteChangeOfAnyKey } from '../../services/service/changes.ts';
import type { OpenDatabase } from '../open-database.ts';
import type { Summary } from '../own-tables.ts';

/** Called when a command has succeeded. @param instance undefined if the bug was reported before */
export function reportOtherKey(
  { connection, own: { summary } }: OpenDatabase,
  instance: Instance<object> | undefined,
  { partitionId, index }: CommandEntry,
): void {
  const change = connection.otherKeyChange;
  if (change === undefined) return;
  connection.otherKeyChange = undefined;
  summary.otherKeyChange = { version: summary.header.version, table: change.table };
  if (instance === undefined) return;
  noteChangeOfAnyKey(instance);
  instance.onBug?.({ partitionId, index, error: change.error });
}

/** Why the partition must not be split. */
export function splitObstacleOf({ otherKeyChange, header }: Summary): string | undefined {
  if (otherKeyChange?.version !== header.version) return undefined;
  return `a command has changed a row of "${otherKeyChange.table}" with another key than its own, and would miss that row after a split; deploy a new version whose commands change only their own rows`;
}
