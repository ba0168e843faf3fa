// In which versions of its receiver a message runs, waits or fails.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { relayed } from '../../../../test/support/message-store.ts';
import { command } from '../../commands/operations.ts';
import type { Schema } from '../../commands/schema.ts';
import type { AnyDefinition } from '../../definition.ts';
import { messageLimits, type Relayed } from '../message-formats.ts';
import { type Versions, versionsOf } from '../versions.ts';
import { parseMessage, rejectedByAllVersions, runParsing } from './receiver-input.ts';

/** The command `pay`, whose schema does this. */
function paying(validate: (input: number) => unknown, more: object = {}): object {
  const input = { '~standard': { version: 1, vendor: 'test', validate } } as Schema<number>;
  return { pay: command({ input, ...more }, () => {}) };
}

const taking = { pay: () => {} };
const raising = paying((input) => ({ value: Math.max(2, input) }));
const rejecting = paying(() => ({ issues: [{ message: 'too small' }] }));

/** @param all the commands of each version; undefined for a plain one */
function versionsWith(all: (object | undefined)[], more: object = {}): Versions {
  let previous: { definition: AnyDefinition } | undefined;
  for (const [at, commands] of all.entries())
    previous = { definition: { version: at + 1, commands, previous, ...more } as AnyDefinition };
  return versionsOf(previous?.definition ?? assert.fail('there is a version'));
}

/** The first version, and what each makes of a message with the input 1. */
async function fateIn(versions: Versions, more: Partial<Relayed> = {}): Promise<string> {
  const { firstVersion, inputs } = await runParsing(parseMessage(versions, relayed(1, more)));
  const verdicts = inputs?.map((each) => (typeof each === 'string' ? each : each.code));
  return `from ${firstVersion}: ${verdicts?.join(' ') ?? 'as it is'}`;
}

test('a message waits for the first version that takes it, and has an input for each', async () => {
  assert.equal(await fateIn(versionsWith([taking, taking])), 'from 1: as it is');
  assert.equal(await fateIn(versionsWith([{}, rejecting, taking])), 'from 3: as it is');
  const changing = versionsWith([taking, raising, {}]);
  assert.equal(await fateIn(changing), 'from 1: 1 2 MACHINE_VERSION');
});

test('a message that no version takes fails at once, for the reason of the newest', async () => {
  const expected = 'from 2: INVALID_ARGUMENT INVALID_ARGUMENT';
  assert.equal(await fateIn(versionsWith([undefined, {}, rejecting])), expected);
  assert.equal(await fateIn(versionsWith([rejecting]), { version: 1 }), 'from 1: INVALID_ARGUMENT');
  const { inputs } = rejectedByAllVersions(versionsWith([taking]), relayed(1), 'x'.repeat(9_000));
  assert.match(JSON.stringify(inputs), /"INVALID_ARGUMENT".*pay is not valid: x{100,2000}"/);
});

test('the call of a workflow comes back as too early, unless its wait makes the switch', async () => {
  const all = [{}, taking];
  assert.equal(await fateIn(versionsWith(all), { version: 2 }), 'from 1: _TOO_EARLY 1');
  assert.equal(await fateIn(versionsWith([{}]), { version: 2 }), 'from 1: _TOO_EARLY');
  assert.equal(await fateIn(versionsWith([taking]), { version: 2 }), 'from 1: as it is');
  for (const more of [{ builtIn: true }, { switchOnDemand: true }])
    assert.equal(await fateIn(versionsWith(all, more), { version: 2 }), 'from 2: as it is');
});

test('an answer passes no schema', async () => {
  assert.equal(await fateIn(versionsWith([rejecting]), { refusal: '["NO"]' }), 'from 1: as it is');
});

test('a schema may be asynchronous, but must keep the key and a bounded length', async () => {
  const fateWith = (validate: () => unknown, more?: object) =>
    fateIn(versionsWith([paying(validate, more)]));
  const invalid = 'from 1: INVALID_ARGUMENT';
  assert.equal(await fateWith(async () => ({ value: 5 }), { key: () => 'bob' }), 'from 1: 5');
  assert.equal(await fateWith(() => Promise.reject(new Error('away'))), invalid);
  assert.equal(await fateWith(() => ({ value: 5 }), { key: () => 'eve' }), invalid);
  const longest = 'x'.repeat(2 * messageLimits.lengthMax - 2);
  assert.notEqual(await fateWith(() => ({ value: longest })), invalid);
  assert.equal(await fateWith(() => ({ value: `${longest}x` })), invalid);
});
