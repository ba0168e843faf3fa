// A journal that is not *upgraded* has one limit for events and refusals together, and keeps no
// attempts or failed records. This file decides what it refuses, and when it needs the upgrade.

import { isJournalUpgraded } from '../journal-watermarks.ts';
import type { ServiceStore } from '../store.ts';

/** The steps of a consumer that only an upgraded journal accepts. */
const upgradedKinds: readonly unknown[] = ['configure', 'exchange', 'settle'];

/** Whether a consumer's step is refused only because the journal is not upgraded. */
export function needsUpgradedJournal({ header }: ServiceStore, step: unknown): boolean {
  return (
    !isJournalUpgraded(header.marks) &&
    upgradedKinds.includes((step as { readonly kind?: unknown } | undefined)?.kind)
  );
}

/** Whether refusals take so much space that the journal should be upgraded. */
export function isCrowdedByRefusals({ journal }: ServiceStore, bytesMax: number): boolean {
  const crowdingBytes = bytesMax / 16;
  return journal.byteCount > crowdingBytes && journal.tally.bytes.refusal > crowdingBytes;
}
