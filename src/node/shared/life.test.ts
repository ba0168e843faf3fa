// The order in which the attachments of a node end.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Attachment, Life } from './life.ts';

function recorded(): { steps: string[]; life: Life; part: (name: string) => Attachment } {
  const steps: string[] = [];
  const life = new Life(async () => void steps.push('layers'));
  const part = (name: string): Attachment => ({
    stop: () => void steps.push(`stop ${name}`),
    beforeClose: async () => void steps.push(`drain ${name}`),
    afterClose: () => void steps.push(`free ${name}`),
  });
  return { steps, life, part };
}

test('a later attachment ends before an earlier one, and closing twice is closing once', async () => {
  const { steps, life, part } = recorded();
  life.attach(part('port'));
  life.attach(part('worker'));
  await Promise.all([life.close(), life.close()]);
  const before = ['stop worker', 'drain worker', 'stop port', 'drain port'];
  assert.deepEqual(steps, [...before, 'layers', 'free worker', 'free port']);
});

test('a failure stops each attachment once, also a later one, and frees nothing', async () => {
  const { steps, life, part } = recorded();
  life.attach(part('port'));
  life.fail();
  life.attach(part('worker'));
  assert.deepEqual(steps.splice(0), ['stop port', 'stop worker']);
  await life.close();
  assert.deepEqual(steps, ['drain worker', 'drain port', 'layers', 'free worker', 'free port']);
});

test('a step that fails keeps no other from running, and the caller gets the first error', async () => {
  const { steps, life, part } = recorded();
  life.attach({ ...part('port'), afterClose: () => Promise.reject(new Error('second')) });
  life.attach({ ...part('worker'), beforeClose: () => Promise.reject(new Error('first')) });
  await assert.rejects(life.close(), { message: 'first' });
  assert.deepEqual(steps, ['stop worker', 'stop port', 'drain port', 'layers', 'free worker']);
});

test('without an attachment that must finish something, the layers begin to close at once', async () => {
  const { steps, life, part } = recorded();
  const detached = part('detached');
  life.attach(detached);
  life.attach({ stop() {} });
  life.detach(detached);
  const closing = life.close();
  assert.deepEqual(steps, ['layers']);
  await closing;
});
