// `node.timestamp()` and `node.mergeTimestamp()`: the application's use of the hybrid logical
// clock, whose timestamps are a millisecond and a counter. Timers, tickets and peers depend on that
// clock, so nothing that the application does may move it ahead of the node's time of day
// (`steadyClock`). To merge a timestamp from the future, the call therefore waits until that time
// has come.

import { KommanderError } from '../../base/errors.ts';
import type { Timestamp } from '../../ports/clock.ts';
import {
  isTimestamp,
  timestampCounter,
  timestampsPerMs,
  timestampWallMs,
} from '../../time/timestamp.ts';
import { type Peers, pauseFor } from '../peers/index.ts';
import {
  badArgument,
  checkedOptions,
  checkOpen,
  nowMs,
  risingTimestamp,
  type TimeMethods,
} from '../shared/index.ts';

/** How far a merged timestamp may be ahead, and so how long the call waits at most. */
const aheadMsMax = 3_000;
/**
 * Bounds the busy wait of `nextTimestamp`. This many clock readings take several times as long as a
 * millisecond divided by the number of counter values, so the millisecond ends before its counter
 * does.
 */
const readingsMax = 64;

export function timeMethods(peers: Peers): TimeMethods {
  return {
    timestamp: () => nextTimestamp(peers),
    async mergeTimestamp(timestamp, options) {
      const { signal } = checkedOptions(options);
      if (!isTimestamp(timestamp)) throw badArgument('timestamp', timestamp);
      const endMs = nowMs(peers) + aheadMsMax;
      const { hybridClock, steadyClock } = peers.time;
      while (nextTimestamp(peers) < timestamp) {
        const aheadMs = timestampWallMs(timestamp) - steadyClock.wallMs();
        // The time may be set back during the wait, so the deadline counts too.
        if (aheadMs > Math.max(1, Math.ceil(endMs - nowMs(peers)))) throw tooFarAhead(aheadMs);
        if (aheadMs <= 0) hybridClock.observe(timestamp);
        else if (peers.wakeCallbacks.size >= peers.settings.queuedEntriesMax) throw tooManyWaits();
        else await pauseFor(peers, { deadlineMs: Infinity, signal }, aheadMs, peers.wakeCallbacks);
      }
      return nextTimestamp(peers);
    },
  };
}

/**
 * A tight loop could use up the counter of a millisecond. The counter would carry over into the
 * next millisecond, and so move the clock ahead. So in the second half of the counter, each call
 * busy-waits briefly.
 */
function nextTimestamp(peers: Peers): Timestamp {
  checkOpen(peers);
  const { steadyClock } = peers.time;
  const timestamp = risingTimestamp(peers.time);
  if (timestampCounter(timestamp) < timestampsPerMs / 2) return timestamp;
  for (let count = 0; count < readingsMax; count++)
    if (steadyClock.wallMs() > timestampWallMs(timestamp)) break;
  return timestamp;
}

function tooFarAhead(aheadMs: number): KommanderError {
  return new KommanderError(
    `the timestamp is ${aheadMs} ms ahead of this node's time, and was not merged, because the call waits for at most ${aheadMsMax} ms; check the clock that it comes from`,
    { code: 'CLOCK_DRIFT', details: { aheadMs, driftMsMax: aheadMsMax } },
  );
}

function tooManyWaits(): KommanderError {
  return new KommanderError('queuedEntriesMax calls wait on this node; try again later', {
    code: 'QUEUE_FULL',
  });
}
