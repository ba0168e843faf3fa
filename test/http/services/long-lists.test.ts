// A schema's result does not depend on the length of a list, with any library and on any route.
// Slow: only lists of thousands of items are watched.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { type } from 'arktype';
import { type as type2 } from 'arktype-2';
import * as v from 'valibot';
import { z } from 'zod';
import { z as z3 } from 'zod/v3';
import type { Schema } from '../../../src/base/operation-types.ts';
import { seededRandom } from '../../../src/base/random.ts';
import { packValue } from '../../../src/client/protocol/values.ts';
import { authorizeJsonInput } from '../../../src/http/services/plain-input.ts';
import {
  issuesMax,
  parsedWithinBudget,
  wideValuesMin,
} from '../../../src/http/services/validation-budget.ts';
import { command, defineMachine, openNode, query } from '../../../src/index.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { seedsOf } from '../../support/test-size.ts';
import { until } from '../../support/until.ts';

interface Line {
  price: number;
}

let conversionCount = 0;
/** Converts in place, so a second run on the same input shows in the result. */
function inCents(given: unknown): Line {
  conversionCount += 1;
  assert.ok(Object.values(Object.getOwnPropertyDescriptors(given)).every((it) => 'value' in it));
  (given as Line).price *= 100;
  return given as Line;
}
const counted = (given: unknown) => inCents({ ...(given as Line) });
const converted = v.pipe(v.unknown(), v.transform(inCents));
const zodLines = z.array(z.preprocess(inCents, z.object({ price: z.number() })));
const zod3Lines = z3.array(z3.preprocess(inCents, z3.object({ price: z3.number() })));
const schemas: Record<string, Schema> = {
  valibot: v.array(converted),
  valibotAsync: v.arrayAsync(
    v.pipeAsync(
      converted,
      v.checkAsync(async () => true),
    ),
  ),
  valibotUnion: v.union([
    v.array(
      v.pipe(
        v.any(),
        v.transform(counted),
        v.check(() => false),
      ),
    ),
    v.array(converted),
  ]),
  zod: zodLines,
  zodAsync: z
    .unknown()
    .refine(async () => true)
    .pipe(zodLines),
  zod3: zod3Lines,
  zod3Async: z3
    .unknown()
    .refine(async () => true)
    .pipe(zod3Lines),
  arktype: type({ price: 'number' }).pipe(inCents).array(),
  arktype2: type2({ price: 'number' }).pipe(inCents).array(),
};
const dated = z.array(z.preprocess(inCents, z.object({ price: z.number(), at: z.date() })));

let prices: number[] | undefined;
function take(_: object, lines: unknown): number {
  prices = (lines as Line[]).map(({ price }) => price);
  return 1;
}
const all = Object.entries({ ...schemas, dated });
const shop = defineMachine({
  initial: () => ({}),
  publicEvents: ['sold'],
  commands: Object.fromEntries(
    all.map(([name, input]) => [name, command({ input, public: true }, take)]),
  ),
  queries: Object.fromEntries(
    all.map(([name, input]) => [`${name}Query`, query({ input, public: true }, take)]),
  ),
});

test('long and short lists give the same values, with as many conversions for each item', async (t) => {
  const settings = { http: { listen: '127.0.0.1:0' }, proposalTimeoutMs: 120_000, logger() {} };
  await using node = await openNode({
    data: temporaryDirectory(t),
    machines: { shop },
    ...settings,
  });
  await node.waitForReady();
  async function post(path: string, body: unknown): Promise<void> {
    const headers = { 'content-type': 'application/json' };
    const answer = await fetch(`${node.http?.url}/v1/${path}`, {
      method: 'POST',
      headers,
      body: JSON.stringify(body),
    });
    if (!answer.ok) assert.fail(await answer.text());
    await until(() => prices !== undefined);
    await answer.body?.cancel();
  }
  type Route = (name: string, input: unknown) => Promise<unknown>;
  const callOf = (name: string, input: unknown) => ({
    service: 'shop',
    name,
    input: packValue(input),
  });
  const keyedCallOf: typeof callOf = (...given) => ({
    op: 'service',
    idempotencyKey: randomUUID(),
    ...callOf(...given),
  });
  const plain: Route = (name, input) => post(`services/shop/${name}`, input);
  const operator: Route = (name, input) =>
    post('call', { service: 'shop', name, input: JSON.stringify(input) });
  const stream =
    (kind: string): Route =>
    (name, input) =>
      post('services/stream', { add: [{ id: 1, kind, ...callOf(`${name}Query`, input) }] });
  const routes: Record<string, Route> = {
    handle: (name, input) => Reflect.get(node.service(shop), name)(input as never),
    plain,
    plainQuery: (name, input) => plain(`${name}Query`, input),
    operator,
    operatorQuery: (name, input) => operator(`${name}Query`, input),
    client: (name, input) => post('services', keyedCallOf(name, input)),
    live: stream('live'),
    subscription: stream('subscription'),
    batch: (name, input) => post('batch', [keyedCallOf(name, input)]),
  };
  for (const seed of seedsOf(1, 10)) {
    const random = seededRandom(seed);
    const compare = async (name: string, route: Route, more = {}): Promise<void> => {
      const counts: number[] = [];
      for (const least of [1, Math.ceil(wideValuesMin / 12)]) {
        const sent = Array.from({ length: least + random.below(20) }, () => 1 + random.below(99));
        [prices, conversionCount] = [undefined, 0];
        await route(
          name,
          sent.map((price) => ({ price, sizes: Array(9).fill(0), ...more })),
        );
        assert.ok(
          String(prices) === String(sent.map((price) => 100 * price)),
          `the prices of ${sent.length} items`,
        );
        counts.push(conversionCount / sent.length);
      }
      assert.equal(counts[1], counts[0]);
    };
    for (const name of Object.keys(schemas))
      for (const [routeName, route] of Object.entries(routes))
        await t.test(`${name}, ${routeName}, seed ${seed}`, () => compare(name, route));
    await t.test('dates in plain JSON', () => compare('dated', plain, { at: new Date(0) }));
  }
});

const [numbers, numbers2] = [type('number[]'), type2('number[]')];
/** Each of these gives the number of wrong items. */
const counting: Record<string, Schema> = {
  arktype: type('unknown[]').pipe((list) => (numbers(list) as type.errors).count),
  arktype2: type2('unknown[]').pipe((list) => numbers2(list).length),
  valibot: v.pipe(
    v.unknown(),
    v.fallback(v.array(v.number()), (dataset) => [dataset?.issues?.length ?? 0]),
    v.transform(([count]) => count),
  ),
};

for (const [name, input] of Object.entries(counting))
  test(`a schema of ${name} that reads issues gets all of them`, async () => {
    const list = Array.from({ length: wideValuesMin + 300 }, (_, at) => (at < 300 ? 'wrong' : at));
    const parsed = await parsedWithinBudget({ options: { input } } as never, list);
    assert.equal(parsed.value, 300);
  });

test('all dates of a long list in plain JSON are converted, whichever type expects them', async () => {
  const dates = Array.from({ length: wideValuesMin + 1 }, (_, at) => new Date(at));
  const checked = v.pipe(
    v.unknown(),
    v.rawCheck(({ dataset, addIssue }) => {
      if (!(dataset.value instanceof Date)) addIssue({ expected: 'Date' });
    }),
  );
  for (const input of [v.array(v.date()), v.array(v.instance(Date)), v.array(checked)]) {
    const parsed = await authorizeJsonInput(
      () => dates.map((date) => date.toJSON()),
      (given) => parsedWithinBudget({ options: { input } } as never, given),
    );
    assert.deepEqual(parsed.value, dates);
  }
});

test('Valibot stops at the first wrong item of a long list, if nothing can forgive it', () => {
  const list = Array(Math.ceil(wideValuesMin)).fill('wrong');
  for (const item of [v.number(), v.instance(Uint8Array)]) {
    const operation = { options: { input: v.array(item) } } as never;
    assert.throws(
      () => parsedWithinBudget(operation, list),
      ({ cause }: Error) => (cause as { issues: unknown[] }).issues.length === 1,
    );
  }
});

test('an input with too many issues of ArkType is refused as a whole', () => {
  const list = Array(Math.ceil(wideValuesMin) + issuesMax).fill('wrong');
  const operation = { options: { input: counting.arktype2 } } as never;
  assert.throws(() => parsedWithinBudget(operation, list), { code: 'INVALID_ARGUMENT' });
});
