// Lists the commands of the recipes that follow from work which was accepted before.

import type { OperationCall } from '../operation.ts';

/** The commands that end work, which may be written even after the recipes were closed. */
export const endingKinds: ReadonlySet<string> = new Set([
  'lease.release',
  'queue.finish',
  'schedule.finish',
  'queue.fail',
  'queue.exchange',
]);
const continuingKinds: ReadonlySet<string> = new Set([
  'lease.renew',
  'lease.expire',
  'map.keep',
  'schedule.advance',
]);

/**
 * Whether a command renews, ends or carries on work that was accepted before. Such a command is
 * urgent: it passes the writes that overload the partition.
 */
export function isUrgent({ kind }: OperationCall): boolean {
  return endingKinds.has(kind) || continuingKinds.has(kind);
}
