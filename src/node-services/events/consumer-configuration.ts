// Stores the settings of a named subscription, by writing an entry (a "step") to every partition.
// This is done for a subscription that has a name (the option `consumer` or `hold`). The steps need
// a journal in a later format (docs/internals/sessions-and-feeds.md). A partition with an older
// journal refuses them, and its leader then upgrades the journal. So a step is retried until it is
// accepted.

import { doubled } from '../../base/backoff.ts';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { allHashes } from '../../base/hash-spans.ts';
import { type ConsumerStep, kindsReadBy } from '../../services/service/consumers.ts';
import type { Journals } from './journals.ts';
import type { SubscriptionSettings } from './subscribe-options.ts';

/** The leader upgrades a journal at its next tick. */
const firstPauseMs = 10;
/** The pauses grow to this, because each attempt is a write, and an upgrade may take long. */
const pauseMsMax = 5_000;

/** Waits until every partition keeps the unread records, unless its journal must be converted. */
export async function guard(journals: Journals, settings: SubscriptionSettings): Promise<void> {
  const { consumer, hold, refusals } = settings;
  const name = consumer ?? hold;
  if (name === undefined) return;
  try {
    await writeEverywhere(journals, { kind: 'guard', name, refusals });
    journals.access.passesHandlers = true;
  } catch (error) {
    // The leader makes up for it once it has converted the journal.
    if (!isKommanderError(error, 'UPGRADE_NEEDED')) throw error;
  }
}

/** Stores `whenFull`, and lets attempts be counted. @throws UPGRADE_NEEDED after `timeoutMs` */
export async function configure(journals: Journals, settings: SubscriptionSettings): Promise<void> {
  const { consumer, hold, whenFull } = settings;
  const name = consumer ?? hold;
  if (name === undefined) return;
  await writeEverywhere(journals, {
    kind: 'configure',
    name,
    // The partition refuses commands rather than drop an unread record of a `guarded` kind.
    ...(whenFull && { guarded: whenFull === 'refuse' ? kindsReadBy(settings) : [] }),
  });
}

async function writeEverywhere(journals: Journals, step: ConsumerStep): Promise<void> {
  const { clock } = journals.access.owner.timing;
  const deadlineMs = clock.monotonicMs() + journals.limits.timeoutMs;
  await journals.forEach(allHashes, async (range) => {
    for (let pauseMs = firstPauseMs; ; pauseMs = doubled(pauseMs, 1, pauseMsMax)) {
      try {
        return await journals.write(range, step);
      } catch (error) {
        // A partition whose journal is not upgraded yet refuses the step with this code.
        if (!isKommanderError(error, 'INVALID_ARGUMENT')) throw error;
      }
      const restMs = Math.floor(deadlineMs - clock.monotonicMs());
      if (restMs <= 0) throw upgradeNeeded(step.name);
      await journals.pause(Math.min(pauseMs, restMs));
    }
  });
}

function upgradeNeeded(name: string): KommanderError {
  return new KommanderError(
    `"${name}" cannot have attempts or whenFull yet, because the leader of a partition has not converted its journal. Try again`,
    { code: 'UPGRADE_NEEDED', details: {} },
  );
}
