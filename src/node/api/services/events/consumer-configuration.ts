// Stores the settings of a named subscription, by writing a `configure` entry (a "step") to every
// partition. This is done for a subscription that has a name (the option `consumer` or `hold`).
// Counting delivery attempts and the option `whenFull` need a journal that was upgraded to the
// format of release generation 7 (docs/internals/sessions-and-feeds.md). A partition with an older
// journal refuses the step, and its leader then upgrades the journal. So the step is retried until
// it is accepted.

import { doubled } from '../../../../base/backoff.ts';
import { isKommanderError, KommanderError } from '../../../../base/errors.ts';
import { allHashes } from '../../../../base/hash-spans.ts';
import type { ReadKind } from '../../../../services/service/journal-watermarks.ts';
import { type Journals, retryPauseMs } from './journals.ts';
import type { SubscriptionSettings } from './subscribe-options.ts';

/** The pauses grow to this, because each attempt is a write, and an upgrade may take long. */
const pauseMsMax = 5_000;

/** @throws UPGRADE_NEEDED after `timeoutMs` */
export async function configure(journals: Journals, settings: SubscriptionSettings): Promise<void> {
  const { consumer, hold, whenFull, refusals, limits } = settings;
  const name = consumer ?? hold;
  if (name === undefined) return;
  const { clock } = journals.access.owner.timing;
  const kinds: ReadKind[] = refusals ? ['event', 'refusal'] : ['event'];
  const step = {
    kind: 'configure',
    name,
    // The partition refuses commands rather than drop an unread record of a `guarded` kind.
    ...(whenFull && { guarded: whenFull === 'refuse' ? kinds : [] }),
  } as const;
  const deadlineMs = clock.monotonicMs() + limits.timeoutMs;
  await journals.forEach(allHashes, async (range) => {
    for (let pauseMs = retryPauseMs; ; pauseMs = doubled(pauseMs, 1, pauseMsMax)) {
      try {
        return await journals.write(range, step);
      } catch (error) {
        // A partition whose journal is not upgraded yet refuses the step with this code.
        if (!isKommanderError(error, 'INVALID_ARGUMENT')) throw error;
      }
      const restMs = Math.floor(deadlineMs - clock.monotonicMs());
      if (restMs <= 0) throw upgradeNeeded(name);
      await journals.pause(Math.min(pauseMs, restMs));
    }
  });
}

function upgradeNeeded(name: string): KommanderError {
  return new KommanderError(
    `"${name}" cannot have attempts or whenFull yet. Upgrade all nodes, and restart them without holdGeneration. upgradeStatus() shows which nodes lack the feature journals`,
    { code: 'UPGRADE_NEEDED', details: {} },
  );
}
