// The public `sharedNode`: what an application inside a framework holds in place of a node.
// Each evaluation of its module gets one of these, and all lead to the one node of
// `node-slots.ts`, so that none is left with a node that a hot reload has closed.

import { resolve } from 'node:path';
import { invalidArgument, invalidOption, isKommanderError } from '../base/errors.ts';
import { settingsOf } from '../base/option-table.ts';
import type { NodeHttp } from '../node/shared/api/http.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';
import type { ServiceMethods } from '../node/shared/api/service.ts';
import { sharedMachineKey } from '../node-services/calls/machine-copies.ts';
import { type NodeSlot, slotFor } from './node-slots.ts';
import { directoryOptionTable, ownStartOptions, type StartOptions } from './options.ts';

/**
 * The result of `sharedNode`. Its service handles and HTTP handlers stay valid across hot reloads.
 */
export interface SharedNode extends ServiceMethods {
  /** The handlers of the option `http`. They reject if the node cannot be opened. */
  readonly http: Pick<NodeHttp, 'fetch' | 'handler'>;
  /**
   * Opens the node unless it is open. A hot reload closes that node, so do not keep it.
   * @throws as `openNode`; the next call tries again
   */
  open(): Promise<KommanderNode>;
  /** Closes the node. Later calls fail with NODE_CLOSED. */
  close(): Promise<void>;
}

/**
 * A node for [a framework](docs/build/frameworks.md), which evaluates a module several times. All
 * calls with the same `data` share one node in the process. It opens at its first use, and never
 * during a build. After a hot reload, a node without `nodeId` opens again with the edited code.
 *
 * @param onOpen is called whenever the node has opened, to start consumers and workers
 * @example
 * const node = sharedNode({ data: '/var/lib/shop', machines: { wallets } });
 * await node.service(wallets).deposit({ id: 'ada', cents: 500 });
 * @throws INVALID_OPTION `data` is not a path; other options are checked when the node opens
 */
export function sharedNode(
  options: StartOptions,
  onOpen?: (node: KommanderNode) => void,
): SharedNode {
  const own = ownStartOptions(options);
  settingsOf(directoryOptionTable, { data: own.data });
  const data = resolve(own.data);
  if (onOpen !== undefined && typeof onOpen !== 'function')
    throw invalidArgument('onOpen', 'give a function that takes the node');
  for (const [name, machine] of Object.entries(own.machines ?? {}))
    Reflect.set(Object(machine), sharedMachineKey, `${name} in ${data}`);
  const slot = slotFor({ options: { ...own, data }, onOpen });
  return {
    service: (machine) => handleOf(slot, machine) as never,
    http: {
      // At a reload, the port itself finishes its requests and ends its streams.
      fetch: async (request) => httpOf(await slot.open()).fetch(request),
      handler: async (request, response) => httpOf(await slot.open()).handler(request, response),
    },
    open: () => slot.open(),
    close: () => slot.close(),
  };
}

function httpOf({ http }: KommanderNode): NodeHttp {
  if (http !== undefined) return http;
  throw invalidOption('http', "is missing: give sharedNode { path: '/kommander', tokens }");
}

type AnyService = Parameters<ServiceMethods['service']>[0];
type Call = (...given: unknown[]) => Promise<unknown>;
type Method = Call & {
  readonly attempt: Call;
  readonly live: (...given: unknown[]) => AsyncGenerator<unknown, void>;
};
type MethodIn = (node: KommanderNode) => Method;

/** @throws INVALID_ARGUMENT */
function handleOf(slot: NodeSlot, machine: AnyService): object {
  const { commands, queries = {} } = Object(machine) as { commands?: object; queries?: object };
  if (commands === undefined)
    throw invalidArgument('machine', 'the machine must be a result of defineMachine with commands');
  const methods = Object.keys({ ...commands, ...queries }).map((name) => {
    const methodIn: MethodIn = (node) => {
      const method = (node.service(machine) as Record<string, Method | undefined>)[name];
      if (method !== undefined) return method;
      throw invalidArgument('machine', `the service that this node runs has no "${name}"`);
    };
    const call: Call = (...given) => slot.use((node) => methodIn(node)(...given));
    const attempt: Call = (...given) => slot.use((node) => methodIn(node).attempt(...given));
    const live: Method['live'] = (...given) => liveAcrossReloads(slot, methodIn, given);
    return [name, Object.assign(call, { attempt }, Object.hasOwn(queries, name) && { live })];
  });
  return Object.freeze(Object.fromEntries(methods) as object);
}

/** A live query that continues with the next node after a reload. */
function liveAcrossReloads(
  slot: NodeSlot,
  methodIn: MethodIn,
  given: unknown[],
): AsyncGenerator<unknown, void> {
  let currentQuery: AsyncGenerator<unknown, void> | undefined;
  let isCancelled = false;
  async function* follow(): AsyncGenerator<unknown, void> {
    for (let node = await slot.open(); !isCancelled;) {
      try {
        currentQuery = methodIn(node).live(...given);
        return yield* currentQuery;
      } catch (error) {
        const next = isKommanderError(error, 'NODE_CLOSED') ? await slot.open() : node;
        if (next === node) throw error;
        node = next;
      }
    }
  }
  const answers = follow();
  const finish = answers.return.bind(answers);
  // By itself, `return` would wait for the next answer, which may never come.
  answers.return = async (value) => {
    isCancelled = true;
    await currentQuery?.return();
    return finish(value);
  };
  return answers;
}
