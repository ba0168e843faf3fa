// The bounds around the hook `authenticate`. test/node/security/authenticate.test.ts uses it on
// real nodes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import type { HttpRequest } from '../../net/index.ts';
import type { Authenticate } from '../../ports/authenticate.ts';
import type { ObservedEvent } from '../../ports/observer.ts';
import { fakeCalls } from '../../testing/contracts/transport/fake-calls.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { RefusalLog } from '../shared/refusal-log.ts';
import { callerGate, hookMsMax, hooksMax } from './caller-gate.ts';

function openGate(authenticate: Authenticate) {
  const clock = virtualClock();
  const events: ObservedEvent[] = [];
  const observer = (event: ObservedEvent): void => void events.push(event);
  const admit = callerGate({
    context: { calls: fakeCalls({ statusJson: () => '{}' }), clock, observer },
    settings: { authenticate },
    security: {},
    refusals: new RefusalLog(clock, observer),
  } as never);
  const request = { headers: {}, socket: {} } as HttpRequest;
  const status = async () => await (await admit(request, new Uint8Array())).statusJson();
  return { clock, events, status };
}

const never = (): Promise<never> => new Promise(() => {});

test('only true permits, at either step', async () => {
  for (const verdict of [false, undefined, 1, 'true', {}] as never[]) {
    await assert.rejects(openGate(async () => verdict).status(), { code: 'NOT_AUTHENTICATED' });
    await assert.rejects(openGate(() => async () => verdict).status(), {
      code: 'PERMISSION_DENIED',
    });
  }
});

test('a hook that hangs refuses after five seconds, at either step', async () => {
  for (const [hook, code] of [
    [never, 'NOT_AUTHENTICATED'],
    [() => never, 'PERMISSION_DENIED'],
  ] as const) {
    const { clock, status } = openGate(hook);
    const refused = assert.rejects(status(), { code, details: { reason: 'hook-timeout' } });
    await nextTurn();
    clock.advance(hookMsMax);
    await refused;
  }
});

test('hooks that hang fill a bounded number of places, free them, and are logged once', async () => {
  let isHanging = true;
  const { clock, events, status } = openGate(() => (isHanging ? never() : true));
  const hanging = Promise.allSettled(Array.from({ length: hooksMax }, status));
  isHanging = false;
  await assert.rejects(status(), { code: 'QUEUE_FULL' });
  clock.advance(hookMsMax);
  await hanging;
  assert.equal(await status(), '{}');
  assert.deepEqual(
    events.map(({ name }) => name),
    ['authenticate-failed'],
  );
});
