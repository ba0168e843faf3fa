// The members and their readmission over HTTP, with a node that does what the test says.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { type FakeService, fakeError, fakeService, openFakeApi } from './fake-node.ts';

async function openFake(t: TestContext): Promise<{ url: string; service: FakeService }> {
  const api = await openFakeApi({ listen: '127.0.0.1:0' });
  t.after(() => api.close());
  const service = fakeService();
  api.attach(service);
  return { url: `http://${api.endpoint}`, service };
}

/** Status, code and reason of an error. */
async function refusalOf(response: Response): Promise<readonly unknown[]> {
  const { code, details } = (await response.json()) as {
    code: string;
    details: { reason?: string };
  };
  return [response.status, code, details.reason];
}

test('the members are listed, and a readmission is 200, or says why it is not', async (t) => {
  const { url, service } = await openFake(t);
  const listed = (await (await fetch(`${url}/v1/members`)).json()) as { members: unknown[] };
  assert.deepEqual(listed.members, [
    {
      node: 'a',
      replica: 1,
      endpoint: '127.0.0.1:8001',
      reachable: true,
      refused: false,
      voterOf: [1, 2],
      learnerOf: [],
      readmittingIn: [],
      phase: 'member',
    },
  ]);
  const readmit = (nodeId: string): Promise<Response> =>
    fetch(`${url}/v1/members/${nodeId}/readmit`, { method: 'POST' });
  const done = await readmit('node%2Db');
  assert.equal(done.status, 200);
  assert.deepEqual(await done.json(), { node: 'node-b', replica: 1_026 });
  assert.deepEqual(await refusalOf(await readmit('%ff')), [400, 'INVALID_ARGUMENT', undefined]);
  assert.equal((await fetch(`${url}/v1/members?x=1`)).status, 400);
  for (const code of ['READMISSION_REFUSED', 'UNKNOWN_NODE'] as const) {
    service.fail(fakeError(code, { reason: 'it is alive' }));
    assert.deepEqual(await refusalOf(await readmit('b')), [409, code, 'it is alive']);
  }
});

test('a change of the members of a partition is 200 when it is done, and goes to the node as it was asked for', async (t) => {
  const { url, service } = await openFake(t);
  const change = (body: string, query = ''): Promise<Response> =>
    fetch(`${url}/v1/partitions/2/members${query}`, { method: 'POST', body });
  const learn = '{"changes":[{"kind":"addLearner","node":"c"}]}';
  const done = await change(learn, '?forward=false');
  assert.equal(done.status, 200);
  const changed = { partition: 2, index: 9, term: 1, voters: ['a'], learners: ['c'] };
  assert.deepEqual(await done.json(), changed);
  assert.equal(service.calls.at(-1)?.forward, false);
  for (const body of ['', '{}', '{"changes":[{"kind":"addLearner"}]}']) {
    assert.deepEqual(await refusalOf(await change(body)), [400, 'INVALID_ARGUMENT', undefined]);
  }
  service.fail(fakeError('MEMBERSHIP_REFUSED', { reason: 'another one is under way' }));
  const refusal = [503, 'MEMBERSHIP_REFUSED', 'another one is under way'];
  assert.deepEqual(await refusalOf(await change(learn)), refusal);
});

test('the wanted members of all partitions go to the node, and its steps come back', async (t) => {
  const { url, service } = await openFake(t);
  const post = (body: string): Promise<Response> =>
    fetch(`${url}/v1/members`, { method: 'POST', body });
  const wanted = '{"members":{"b":"voter"},"partitions":[2],"plan":true,"timeoutMs":500}';
  const planned = await post(wanted);
  assert.equal(planned.status, 200);
  const change = { kind: 'addVoter', node: 'b' };
  assert.deepEqual(await planned.json(), {
    steps: [{ partition: 1, changes: [change], waitsFor: [], voters: ['a', 'b'], learners: [] }],
    partitions: [{ partition: 1, voters: ['a'], learners: [], isJoint: false }],
    removed: [],
  });
  assert.deepEqual(
    [service.calls.at(-1)?.name, service.calls.at(-1)?.partitionId],
    ['planMembers', 2],
  );
  assert.equal((await post('{"members":{"b":"voter"}}')).status, 200);
  assert.equal(service.calls.at(-1)?.name, 'setMembers');
  for (const body of ['', '{}', '{"members":{},"plan":1}']) {
    assert.deepEqual(await refusalOf(await post(body)), [400, 'INVALID_ARGUMENT', undefined]);
  }
  service.fail(fakeError('MEMBERSHIP_TIMEOUT', { reason: 'b must catch up first' }));
  const late = [504, 'MEMBERSHIP_TIMEOUT', 'b must catch up first'];
  assert.deepEqual(await refusalOf(await post('{"members":{"b":"voter"}}')), late);
});
