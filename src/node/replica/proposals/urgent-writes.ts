// The one bound on urgent writes. They pass admission control, and for some, such as the renewals
// of `keepAlive`, the application decides how many there are. So a node lets only a few be under
// way for each partition, here or at its leader. The excess is treated like any other write.

import type { Urgency } from '../../../ports/call-options.ts';
import type { Partition } from '../state/partition.ts';

const urgentLimits = {
  countMax: 512,
  /** A further large write needs less than this to be under way. */
  bytesMax: 65_536,
  /** A command of this size, such as the end of a job, is not kept out by large ones. */
  smallBytes: 256,
} as const;

/** Sends one attempt of an urgent write, as an ordinary write if there is no room for it. */
export async function sendUrgent<Result>(
  { proposals }: Partition,
  commands: readonly { readonly data: Uint8Array }[],
  send: (isUrgent: Urgency) => Promise<Result>,
): Promise<Result> {
  const { countMax, bytesMax, smallBytes } = urgentLimits;
  const count = commands.length;
  const bytes = commands.reduce((sum, { data }) => sum + data.length, 0);
  const isTooLarge = proposals.urgentBytes >= bytesMax && bytes > count * smallBytes;
  if (proposals.urgentCount >= countMax || isTooLarge) return await send(false);
  proposals.urgentCount += count;
  proposals.urgentBytes += bytes;
  try {
    return await send('always');
  } finally {
    proposals.urgentCount -= count;
    proposals.urgentBytes -= bytes;
  }
}
