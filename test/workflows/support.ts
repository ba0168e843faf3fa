// A test cluster with the service of the workflows, and waits in its time.

import assert from 'node:assert/strict';
import type { MachineFactory } from '../../src/index.ts';
import { type TestCluster, testCluster } from '../../src/testing/index.ts';
import {
  type RunDetails,
  type RunStatus,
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
