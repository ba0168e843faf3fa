// The JSON routes of a node: what each answers, and what is refused, by code and status.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import {
  createServer,
  type IncomingHttpHeaders,
  type IncomingMessage,
  request as requestHttp,
} from 'node:http';
import type { AddressInfo } from 'node:net';
import { test } from 'node:test';
import { KommanderError } from '../../base/errors.ts';
import type { ChangeMembershipCall, MemberFacts, NodeCalls } from '../../ports/calls.ts';
import type { ObservedEvent } from '../../ports/observer.ts';
import { fakeCalls } from '../../testing/contracts/transport/fake-calls.ts';
import { systemClock } from '../../time/system-clock.ts';
import { permittedCalls } from './caller-gate.ts';
import { nodeRouteServer } from './node-routes.ts';

const members: readonly MemberFacts[] = ['a', 'b'].map((nodeId, at) => ({
  ...{ nodeId, endpoint: at === 0 ? '127.0.0.1:1' : undefined, reachable: at === 0 },
  ...{ replicaId: at + 1, voterOf: [0, 1], learnerOf: [] },
}));

interface JsonAnswer {
  readonly status: number | undefined;
  readonly headers: IncomingHttpHeaders;
  readonly text: string;
  readonly value: Record<string, unknown>;
}

async function ask(
  line: string,
  {
    body = '',
    answers = {},
    events = [],
  }: {
    readonly body?: string;
    readonly answers?: Partial<NodeCalls>;
    readonly events?: ObservedEvent[];
  } = {},
): Promise<JsonAnswer> {
  const [method = '', path = ''] = line.split(' ');
  const routes = nodeRouteServer({
    clock: systemClock,
    observer: (event) => events.push(event),
    admit: () =>
      permittedCalls(fakeCalls({ members: () => members, leaderOf: () => 'a', ...answers })),
  });
  const server = createServer((request, response) => void routes.handle(request, response));
  server.listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  const headers = { connection: 'close', 'content-length': Buffer.byteLength(body) };
  const request = requestHttp({ port, path, method, headers });
  request.end(body);
  const [response] = (await once(request, 'response')) as [IncomingMessage];
  const text = Buffer.concat(await response.toArray()).toString();
  server.close();
  if (method !== 'HEAD') assert.ok(text.endsWith('\n'), 'a terminal begins a new line');
  const value = JSON.parse(text === '' ? '{}' : text) as Record<string, unknown>;
  return { status: response.statusCode, headers: response.headers, text, value };
}

test('members, leaders and the status can be asked for', async () => {
  const { status, value } = await ask('GET /v1/raft/members');
  assert.equal(status, 200);
  const [a, b] = members;
  const { endpoint: _unknown, ...known } = b ?? assert.fail('there are two');
  assert.deepEqual(value, { members: [a, known] });
  assert.deepEqual((await ask('GET /v1/raft/leader/1')).value, {
    ...{ partitionId: 1, nodeId: 'a', endpoint: '127.0.0.1:1' },
  });
  const answers: Partial<NodeCalls> = { statusJson: () => '{"nodeId":"a"}' };
  assert.deepEqual((await ask('GET /v1/raft/status', { answers })).value, { nodeId: 'a' });
  assert.equal((await ask('HEAD /v1/raft/status')).status, 200);
});

test('a node gets a replica as a voter or a learner, and gives it up', async () => {
  const asked: ChangeMembershipCall[] = [];
  const answers: Partial<NodeCalls> = {
    async changeMembership(call) {
      asked.push(call);
      return { index: 5, term: 2, voters: ['a'], learners: ['b'] };
    },
  };
  const at = { nodeId: 'b', partitionId: 3 };
  const requests = [
    ['join', at, 'addVoter'],
    ['join', { ...at, as: 'voter' }, 'addVoter'],
    ['join', { ...at, as: 'learner' }, 'addLearner'],
    ['leave', at, 'remove'],
  ] as const;
  for (const [route, request, kind] of requests) {
    const body = JSON.stringify(request);
    const { status, value } = await ask(`POST /v1/raft/${route}`, { body, answers });
    assert.equal(status, 200);
    assert.deepEqual(value, {
      ...{ partitionId: 3, index: 5, term: 2, voters: ['a'], learners: ['b'] },
    });
    const { partitionId, changes } = asked.at(-1) ?? {};
    assert.deepEqual(
      { partitionId, changes },
      { partitionId: 3, changes: [{ kind, nodeId: 'b' }] },
    );
  }
});

test('what is not exactly a request of a route is refused', async () => {
  const requests = [
    ['GET /v1/raft', '', 404, 'ROUTE_NOT_FOUND'],
    ['GET /v1/raft/members/', '', 404, 'ROUTE_NOT_FOUND'],
    ['GET /v1/raft/leader', '', 404, 'ROUTE_NOT_FOUND'],
    ['GET /v1/raft/leader/', '', 400, 'INVALID_ARGUMENT'],
    ['GET /v1/raft/leader/1x', '', 400, 'INVALID_ARGUMENT'],
    ['GET /v1/raft/leader/-1', '', 400, 'INVALID_ARGUMENT'],
    ['GET /v1/raft/members?all=1', '', 400, 'INVALID_ARGUMENT'],
    ['GET /v1/raft/members', '{}', 400, 'INVALID_ARGUMENT'],
    ['POST /v1/raft/members', '', 405, 'METHOD_NOT_ALLOWED'],
    ['GET /v1/raft/join', '', 405, 'METHOD_NOT_ALLOWED'],
    ['POST /v1/raft/join', '', 400, 'INVALID_ARGUMENT'],
    ['POST /v1/raft/join', '{"nodeId":"b"}', 400, 'INVALID_ARGUMENT'],
    ['POST /v1/raft/join', '{"nodeId":"b","partitionId":"1"}', 400, 'INVALID_ARGUMENT'],
    ['POST /v1/raft/join', '{"nodeId":"b","partitionId":1,"as":"x"}', 400, 'INVALID_ARGUMENT'],
    ['POST /v1/raft/join', '{"nodeId":"b","partitionId":1,"a":1}', 400, 'INVALID_ARGUMENT'],
    ['POST /v1/raft/leave', '{"nodeId":"b","partitionId":1,"as":"voter"}', 400, 'INVALID_ARGUMENT'],
    ['POST /v1/raft/join', ' '.repeat(4_097), 413, 'BODY_TOO_LARGE'],
  ] as const;
  for (const [line, body, status, code] of requests) {
    const answer = await ask(line, { body });
    assert.deepEqual([answer.status, answer.value.code], [status, code], `${line} ${body}`);
  }
  const { headers } = await ask('POST /v1/raft/members');
  assert.equal(headers.allow, 'GET, HEAD');
});

test('a failure of the node has the form of the HTTP API, and a bug is in the log', async () => {
  const noLeader = new KommanderError('there is no leader', {
    ...{ code: 'NO_LEADER', details: { partitionId: 1 } },
  });
  const failing = (error: Error): Partial<NodeCalls> => ({
    leaderOf() {
      throw error;
    },
  });
  const events: ObservedEvent[] = [];
  const known = await ask('GET /v1/raft/leader/1', { answers: failing(noLeader), events });
  assert.equal(known.status, 503);
  assert.equal(known.headers['retry-after'], '1');
  assert.deepEqual(known.value, {
    ...{
      code: 'NO_LEADER',
      message: 'there is no leader',
      retryable: true,
      mayHaveCommitted: false,
    },
    details: { partitionId: 1 },
  });
  assert.equal(events.length, 0);
  const answers = failing(new TypeError('a secret'));
  const unknown = await ask('GET /v1/raft/leader/1', { answers, events });
  assert.deepEqual([unknown.status, unknown.value.code], [500, 'INTERNAL_ERROR']);
  assert.ok(!unknown.text.includes('secret'));
  assert.match(String(events[0]?.fields?.error), /a secret/);
});

test('a body far above the limit gets its refusal too', async () => {
  for (const bytes of [8_193, 100_000, 1_048_576]) {
    const { status, value } = await ask('POST /v1/raft/join', { body: ' '.repeat(bytes) });
    assert.deepEqual([status, value.code], [413, 'BODY_TOO_LARGE']);
  }
});
