// A token without full access learns what is wrong, but no text of the application.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import {
  limitedExplanation,
  limitedOverview,
  limitedStatus,
  limitedUpgrade,
} from '../../src/http/operators/limited-views.ts';
import {
  defineMachine,
  type Explanation,
  type Finding,
  type KommanderNode,
  type NodeOptions,
} from '../../src/index.ts';
import { recipeMachine } from '../../src/recipes/index.ts';
import { until } from '../support/until.ts';
import { fullToken, openPorts, prefixToken } from './services/support.ts';

const patient = 'ada@example.com';
const monitorToken = 'token-of-the-monitoring-0123456789';
const paths =
  `/v1/explain /v1/explain?machine=clinic /v1/cluster /v1/status /v1/upgrade /v1/partitions
  /v1/members /v1/balance /metrics`.split(/\s+/);

function fail(): never {
  throw new TypeError(`${patient} has no telephone`);
}

/** Two nodes, so that the first also passes on what its peer reports. */
async function open(t: TestContext, machines: NonNullable<NodeOptions['machines']>) {
  const tokens = [fullToken, `${monitorToken} read-only`, `${prefixToken} read=own/`];
  const options = { machines, http: { listen: '127.0.0.1:0', tokens } };
  const ports = await openPorts(options, options);
  t.after(() => ports.close());
  async function get(path: string, token: string, at = 0): Promise<string> {
    const headers = { authorization: `Bearer ${token}` };
    return await (await fetch(ports.urls[at] + path, { headers })).text();
  }
  /**
   * Waits for a finding that quotes the patient, and returns what the monitor gets in its place.
   */
  async function findingOf(cause: Finding['cause']): Promise<Finding | undefined> {
    const find = async (token: string): Promise<Finding | undefined> =>
      (JSON.parse(await get('/v1/explain', token)) as Explanation).findings.find(
        (each) => each.cause === cause,
      );
    await until(async () => JSON.stringify((await find(fullToken)) ?? '').includes(patient));
    for (const path of paths) assert.ok(!(await get(path, monitorToken)).includes(patient), path);
    return await find(monitorToken);
  }
  return { node: ports.nodes[0] as KommanderNode, get, findingOf };
}

test('the errors of timers, commands and queries are withheld (slow)', async (t) => {
  const clinic = defineMachine({
    initial: () => ({}),
    commands: {
      book: (_state, _input: undefined, context) =>
        context.setTimer('call', { afterMs: 1 }, 'remind'),
      remind: fail,
    },
    queries: { phone: fail },
  });
  const { node, findingOf } = await open(t, { clinic });
  await node.service(clinic).book(undefined);
  await assert.rejects(node.service(clinic).phone());
  await assert.rejects(node.service(clinic).remind());
  assert.match(
    (await findingOf('timer-failed'))?.summary ?? '',
    /^the command of a timer has thrown/,
  );
  for (const cause of ['apply-bug', 'query-bug'] as const)
    assert.match(String((await findingOf(cause))?.evidence), /needs a token with full access/);
});

test('the error of a stopped replica is withheld, also from a token for prefixes (slow)', async (t) => {
  const clinic = defineMachine({
    initial: () => ({}),
    commands: { remind: fail },
    onError: 'stop',
  });
  const { node, get, findingOf } = await open(t, { clinic });
  await assert.rejects(node.service(clinic).remind());
  assert.equal((await findingOf('replica-stopped'))?.severity, 'critical');
  // The leader may have stopped before it told the other replica of the commit.
  const at = (await get('/v1/status', fullToken)).includes(patient) ? 0 : 1;
  assert.match(await get('/v1/status', prefixToken, at), /"stopped":"\(may quote the application/);
});

test("the texts of a service's health are withheld, whichever cause it names (slow)", async (t) => {
  const texts = { summary: patient, evidence: [patient], nextStep: patient };
  const clinic = defineMachine({
    initial: () => ({}),
    commands: { book() {} },
    health: () => ({
      findings: [undefined, 'jobs-failed'].map((cause) => ({
        cause,
        severity: 'warning' as const,
        ...texts,
      })),
    }),
  });
  const { node, findingOf } = await open(t, { clinic });
  await node.service(clinic).book();
  for (const cause of ['service-unhealthy', 'jobs-failed'] as const)
    assert.equal(
      (await findingOf(cause))?.summary,
      'the function health of clinic reports a problem',
    );
});

test('findings about nodes and recipes keep their evidence, and those of a new cause do not', () => {
  const texts = {
    severity: 'warning',
    summary: 'it',
    evidence: ['seen'],
    nextStep: 'act',
  } as const;
  const findings: Finding[] = [
    { cause: 'node-down', ...texts },
    { cause: 'jobs-failed', service: 'recipes', ...texts },
    { cause: 'of-a-later-release' as never, ...texts },
  ];
  const shown = limitedExplanation(
    { nodeId: 'a', reportedBy: [], findings },
    { recipes: recipeMachine },
  );
  assert.deepEqual(shown.findings.slice(0, 2), findings.slice(0, 2));
  assert.match(String(shown.findings[2]?.evidence), /^\(may quote the application/);
});

test('paths, statements and the errors of splits, digests, migrations and backups are withheld', () => {
  const progress = { running: [{ step: patient }] };
  const backup = { failure: patient };
  const report = {
    rangeChanges: [{ problem: patient }],
    differences: [{ path: patient }],
    digestFailures: [{ message: patient }],
    ofALaterRelease: patient,
  };
  const machine = {
    progress,
    nodes: [{ problem: patient }],
    heldBackBy: [{ reason: 'migration', message: patient }],
  };
  for (const shown of [
    limitedOverview({ nodes: [{ report }], services: [{ progress }], backup } as never, {}),
    limitedStatus({ partitions: [], backup } as never),
    limitedUpgrade({ machines: [machine] } as never),
  ])
    assert.doesNotMatch(JSON.stringify(shown), /ada@/);
});
