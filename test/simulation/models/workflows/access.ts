// How workers and operators reach the service of the workflows.

import type { KommanderNode } from '../../../../src/index.ts';
import {
  openWorkflows,
  type WorkflowMachine,
  type Workflows,
} from '../../../../src/workflows/index.ts';
import type { ModelProcess } from '../support/model.ts';

/** What `openWorkflows` uses of a node. */
export interface Access {
  /** Runs a command or a query. */
  call(name: string, ...given: unknown[]): Promise<unknown>;
  subscribe(options: { readonly signal: AbortSignal }): AsyncIterable<unknown>;
}

export function throughNode(node: KommanderNode, machine: WorkflowMachine): Access {
  const handle = node.service(machine) as object;
  return {
    call: (name, ...given) => (Reflect.get(handle, name) as Access['call'])(...(given as [never])),
    subscribe: (options) => node.subscribe(machine, options),
  };
}

/** @param gate every call, answer and event waits for it */
export function flowsWith(
  access: Access,
  clock: ModelProcess['clock'],
  gate: () => Promise<void>,
): Workflows {
  const call = async (name: string, ...given: unknown[]): Promise<unknown> => {
    await gate();
    try {
      return await access.call(name, ...given);
    } finally {
      await gate();
    }
  };
  const handle = new Proxy({}, { get: (_, name: string) => call.bind(undefined, name) });
  async function* subscribe(_: unknown, options: never): AsyncGenerator {
    for await (const item of access.subscribe(options)) {
      await gate();
      yield item;
    }
  }
  const node = { nodeId: '', clock, service: () => handle, subscribe };
  return openWorkflows(node as unknown as KommanderNode);
}
