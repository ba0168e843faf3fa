// Types of the library's own log entries. They start with "_", which applications cannot use.

import { serviceStepType } from '../../../ports/service-steps.ts';
import type { Entry } from '../../../raft/types.ts';

export const systemTypes = {
  /** Takes a checkpoint. `checkpoint.ts` has the data. */
  checkpoint: '_checkpoint',
  /** The first members and partition map, as a `SystemState`. Only the first such entry counts. */
  genesis: '_genesis',
  /** Readmits a member that lost its disk: an encoded `Readmission`. Only in partition 0. */
  readmission: '_readmission',
  /** The next version of the membership, encoded (`cluster/roster.ts`). Only in partition 0. */
  roster: '_roster',
  /** A command of the partition map, encoded (`cluster/map-format.ts`). Only in partition 0. */
  map: '_map',
  /** This partition's step in a split or merge: an encoded `RangeStep`. */
  range: '_range',
  /** A step of a session or ticket: an encoded `SessionEntry`. */
  sessionTable: '_ledger',
  /** A step of a service, which the state machine applies: an encoded `ServiceStep`. */
  service: serviceStepType as typeof serviceStepType,
  /** Takes the place of a skipped command within an entry of the session table (`skips.ts`). */
  skipped: '_skipped',
  /** Asks the leader to change members (`cluster/membership-changes.ts`). Never in a log. */
  membership: '_membership',
  /** Asks the leader for members and caught-up learners (`members-answer.ts`). Never in a log. */
  members: '_members',
} as const;

export const reservedPrefix = '_';
const reservedByte = 0x5f;

/** Whether the entry is one of the library's own. */
export function isSystemType(entry: Entry): boolean {
  return entry.bytes[entry.start + 1] === reservedByte;
}

/** Whether the payload is one of the library's own. */
export function isReserved({ type }: { readonly type: Uint8Array }): boolean {
  return type[0] === reservedByte;
}
