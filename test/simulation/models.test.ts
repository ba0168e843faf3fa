// Every model holds in short runs, and at full size in long ones of all its profiles. And what a
// model may rely on.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Bytes } from '../../src/base/bytes.ts';
import { keyValueMachine } from '../../src/testing/simulation/clients/key-value-workload.ts';
import { type FaultProfile, profiles } from '../../src/testing/simulation/plan/profiles.ts';
import { simulate } from '../../src/testing/simulation/run/simulate.ts';
import { loadModel, modelNames } from '../support/models.ts';
import { sized } from '../support/test-size.ts';
import type { Model } from './models/support/model.ts';
import { modelProof } from './models/support/model-run.ts';

/** Some models of the Raft library itself. Most others take a second or more. */
const quickNames = ['feed', 'reads', 'sessions'];

for (const name of modelNames) {
  test(`the model ${name} holds among faults${quickNames.includes(name) ? '' : ' (slow)'}`, async () => {
    const model = await loadModel(name);
    const counters = Object.keys(model.counters);
    let missing = sized(counters.slice(0, 1), counters);
    const size = sized({ durationMs: 2_500, nodes: 3 }, { durationMs: 20_000, nodes: 5 });
    for (const profile of sized<Model['profiles']>([model.profiles[0]], model.profiles)) {
      for (let seed = 1; seed <= sized(missing.length > 0 ? 8 : 1, 50); seed++) {
        const proof = modelProof(model, seed, profile, size);
        assert.ifError((await simulate(proof)).report);
        missing = missing.filter((counter) => proof.counts[counter] === 0);
      }
    }
    assert.deepEqual(missing, []);
  });
}

async function reportOf(begin: Model['begin'], weights: FaultProfile['weights'] = {}) {
  const faults = { ...profiles.calm, weights, offPercent: 0, gapMs: [300] };
  const settings = { tickMs: 50, electionTicks: 6 };
  const size = { durationMs: 1_500, nodes: 3, partitions: 1, clients: 2, faults, settings };
  const model: Model = {
    profiles: ['calm'],
    counters: {},
    begin: (run) => ({ stateMachine: keyValueMachine, ...begin(run) }),
  };
  return (await simulate(modelProof(model, 1, 'calm', size))).report;
}

test('a model is told of each write of its clients once, through splits (slow)', async () => {
  const acknowledged: number[] = [];
  const applied: number[] = [];
  const begin: Model['begin'] = () => ({
    keyOf: () => 'k',
    applied: ({ index }) => void applied.push(index),
    async client(client) {
      const data = utf8Bytes('{"key":"k"}');
      const answer = await client.call(({ node }) => node.route('k').replicate('put', data));
      if (answer.kind === 'done') acknowledged.push(answer.value.index);
    },
  });
  assert.ifError(await reportOf(begin, { splitRange: 1 }));
  assert.ok(applied.length > 0);
  assert.deepEqual(
    acknowledged.sort((a, b) => a - b),
    applied.sort((a, b) => a - b),
  );
});

test('a pause holds an actor, and a crash ends it (slow)', async () => {
  let unfinishedCount = 0;
  let longestMs = 0;
  const begin: Model['begin'] = (run) => ({
    async actor(process) {
      unfinishedCount += 1;
      while (!run.isOver) {
        const startMs = run.nowMs();
        await process.sleep(10);
        longestMs = Math.max(longestMs, run.nowMs() - startMs);
      }
      await process.over;
      unfinishedCount -= 1;
    },
  });
  assert.ifError(await reportOf(begin, { pause: 1 }));
  assert.ok(longestMs > 20);
  assert.equal(unfinishedCount, 0);
  assert.ifError(await reportOf(begin, { crash: 1 }));
  assert.ok(unfinishedCount > 0);
});

test('a failed check, an error and an actor that never returns are violations (slow)', async () => {
  const fail = () => Promise.reject(new Error('planted'));
  const cases: [Model['begin'], RegExp][] = [
    [(run) => ({ finish: () => run.check(false, 'A rule', () => 'planted') }), /A rule\s+planted/],
    [() => ({ actor: fail }), /planted/],
    [
      () => ({
        client: async (client) => {
          await client.call(fail);
        },
      }),
      /planted/,
    ],
    [() => ({ actor: ({ end }) => end }), /an actor .* still waits/],
  ];
  for (const [begin, expected] of cases) assert.match((await reportOf(begin)) ?? '', expected);
});
