// The entries of `initial` in a service with builds, whose versions the cluster numbers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, query } from '../../src/index.ts';
import { TestBuilds } from '../support/builds.ts';
import { storeStepsAs } from '../support/earlier-steps.ts';
import { Shop } from './shop.ts';

type State = Record<string, Map<string, number>>;

const tills = Array.from({ length: 12 }, (_, at) => `till ${at}`);
const filled = () => new Map(tills.map((till) => [till, 1]));
const total = (parts: number[]): number => parts.reduce((sum, part) => sum + part);

const keyedBy = (initial: () => State): object => ({
  initial,
  keyed: true,
  commands: {
    close: command({ key: String }, (state: State, till) => state.tills?.delete(String(till))),
  },
  queries: {
    count: query({ combine: total }, (state: State) =>
      total(Object.values(state).map(({ size }) => size)),
    ),
  },
});

test('a new Map of a later build has each of its entries once (slow)', async () => {
  const builds = new TestBuilds();
  const first = builds.add(
    'first',
    keyedBy(() => ({ tills: filled() })),
  );
  const second = builds.add(
    'second',
    keyedBy(() => ({ tills: filled(), safes: filled() })),
  );
  await using shop = await Shop.open(builds.image(first), { partitions: 3 });
  assert.equal(await shop.at().count?.(), tills.length);
  await shop.at().close?.(tills[0]);
  await shop.deploy(builds.image(second));
  assert.equal(await shop.at().count?.(), 2 * tills.length - 1);
});

test('copies are dropped although only an earlier build has them in `initial` (slow)', async (t) => {
  const builds = new TestBuilds();
  const first = builds.add(
    'first',
    keyedBy(() => ({ tills: filled() })),
  );
  const second = builds.add(
    'second',
    keyedBy(() => ({ tills: new Map() })),
  );
  // The partitions begin with all entries, and keep them.
  const end = storeStepsAs(t, (step) => {
    if (step.kind === 'check') return { ...step, keys: undefined };
    return step.kind === 'confine' ? undefined : step;
  });
  await using shop = await Shop.open(builds.image(first), { partitions: 3 });
  await shop.at().close?.(tills[0]);
  const image = builds.image(second, { carried: [first] });
  await shop.deploy(image);
  assert.equal(await shop.at().count?.(), 3 * tills.length - 1);
  end();
  await shop.deploy(image);
  assert.equal(await shop.at().count?.(), tills.length - 1);
});
