// A test cluster with the service of the workflows, and waits in its time.

import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach, type TestContext } from 'node:test';
import v8 from 'node:v8';
import { command, defineMachine, type MachineFactory, query } from '../../src/index.ts';
import { type TestCluster, testCluster } from '../../src/testing/index.ts';
import {
  openWorkflows,
  type RunDetails,
  type RunStatus,
  type Worker,
  type Workflow,
  type Workflows,
  workflowMachine,
} from '../../src/workflows/index.ts';

export function workflowCluster(
  nodes: number,
  machines: Record<string, MachineFactory> = {},
): Promise<TestCluster> {
  return testCluster({ nodes, machines: { workflows: workflowMachine, ...machines } });
}

export interface Payment {
  readonly account: string;
  readonly cents: number;
}

const byAccount = { key: ({ account }: Payment) => account };

/** Balances begin at 0, and may be negative. */
export const bank = defineMachine({
  name: 'bank',
  initial: () => new Map<string, number>(),
  keyed: true,
  commands: {
    deposit: command(byAccount, (balances, { account, cents }) => {
      balances.set(account, (balances.get(account) ?? 0) + cents);
    }),
    withdraw: command(byAccount, (balances, { account, cents }) => {
      balances.set(account, (balances.get(account) ?? 0) - cents);
    }),
  },
  queries: {
    balance: query({ key: (id: string) => id }, (balances, id) => balances.get(id) ?? 0),
  },
});

/** What the tests of one file share. */
export interface Stage {
  cluster: TestCluster;
  flows: Workflows;
  /** What the workers of the present test have reported. */
  errors: Error[];
  work(...workflows: Workflow[]): Worker;
  balanceOf(account: string): Promise<number>;
}

/** One node with the bank for a file, and new workers for each of its tests. */
export function sharedStage(): Stage {
  const stage = {
    work: (...all) =>
      stage.flows.work(all, { onError: (error) => stage.errors.push(error as Error) }),
    balanceOf: (account) => stage.cluster.node().service(bank).balance(account),
  } as Stage;
  let opening: Promise<TestCluster> | undefined;
  before(async () => {
    opening = workflowCluster(1, { bank });
    stage.cluster = await opening;
  });
  beforeEach(() => {
    stage.flows = openWorkflows(stage.cluster.node());
    stage.errors = [];
  });
  afterEach(() => stage.flows.close({ timeoutMs: 0 }));
  // If no test of the file is selected, the runner does not wait for `before`.
  after(async () => (await opening)?.close());
  return stage;
}

export async function until(cluster: TestCluster, isSo: () => unknown): Promise<void> {
  for (let count = 0; !(await isSo()); count++) {
    assert.ok(count < 2_000, `never so: ${String(isSo)}`);
    await cluster.advance(10);
  }
}

export async function reached(
  { cluster, flows }: { readonly cluster: TestCluster; readonly flows: Workflows },
  [workflow, id]: readonly [Workflow | string, string],
  status: RunStatus,
): Promise<RunDetails> {
  let run: RunDetails | undefined;
  await until(cluster, async () => {
    run = await flows.inspect(workflow, id);
    return run?.status === status;
  }).catch(() => assert.fail(`not ${status}: ${JSON.stringify(run)}`));
  return run as RunDetails;
}

export function aborted(signal: AbortSignal): Promise<never> {
  return new Promise((_, reject) =>
    signal.addEventListener('abort', () => reject(signal.reason as Error)),
  );
}

/** Hides the promise hooks, which Bun lacks. */
export function withoutHooks(t: TestContext): void {
  const { promiseHooks } = v8;
  Object.assign(v8, { promiseHooks: {} });
  t.after(() => Object.assign(v8, { promiseHooks }));
}
