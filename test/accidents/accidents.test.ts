// The cheapest accident, without a browser. `npm run accidents` plays all of them.
// Slow: its servers are processes.

import { test } from 'node:test';
import { onlyInSoak } from '../support/test-size.ts';
import { killedLeader } from './catalogue.ts';
import { play } from './play.ts';

test(
  'explain and the metrics name a killed leader until it is started again, and no write is lost',
  onlyInSoak,
  (t) => play(t, killedLeader, {}),
);
