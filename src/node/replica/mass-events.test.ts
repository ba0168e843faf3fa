// The limit on events that all partitions of a crowded node may have at once.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { layersOf } from '../../../test/support/layers.ts';
import { massEventsMax, observeMassEvent, sumUpMassEvents } from './mass-events.ts';
import { uncrowdedPartitionsMax } from './replicas.ts';

test('on a crowded node, only the first events of a name keep their level, and the rest are counted', async () => {
  const { host, observed } = await layersOf({ partitions: uncrowdedPartitionsMax });
  observed.length = 0;
  for (let count = 0; count < massEventsMax + 3; count++)
    observeMassEvent(host.replicas, { level: 'warn', name: 'replica-lagging', fields: {} });
  sumUpMassEvents(host.replicas);
  assert.equal(observed.filter(({ level }) => level === 'warn').length, massEventsMax);
  assert.deepEqual(observed.at(-1)?.fields, { eventName: 'replica-lagging', count: 3 });
});
