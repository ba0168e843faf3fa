// Finds a service of the node for an administrator, who may use all its commands and queries,
// public or not.

import { invalidArgument, KommanderError } from '../../../base/errors.ts';
import { shownJson } from '../../../base/shown-json.ts';
import type { ReadOptions } from '../../../node/shared/api/calls.ts';
import type { Route } from '../../../node/shared/api/routing.ts';
import { sendEncodedQuery } from '../../../node-services/calls/encoded-queries.ts';
import type { ServiceAccess } from '../../../node-services/calls/service-access.ts';
import { accessOf } from '../../../node-services/calls/service-handles.ts';
import type { AnyDefinition } from '../../../services/definition.ts';
import type { Served } from '../../group.ts';

/** @throws INVALID_ARGUMENT */
export function serviceFor({ node, namedMachines }: Served, name = ''): ServiceAccess {
  const services = Object.entries(namedMachines).filter(([, machine]) => {
    const { definition } = machine as { readonly definition?: AnyDefinition };
    return definition?.commands !== undefined && definition.builtIn !== true;
  });
  const machine = services.find(([machineName]) => machineName === name)?.[1];
  if (machine !== undefined) return accessOf(node.service(machine as never));
  const names =
    services.map(([machineName]) => machineName).join(', ') || 'none in its option machines';
  const isAbsent =
    !Object.hasOwn(namedMachines, name) &&
    node.partitionMap().partitions.some((each) => each.machine === name);
  const advice = isAbsent ? '. The cluster keeps its data: deploy an image that has it' : '';
  throw invalidArgument(
    'service',
    `this node has no service ${shownJson(name, 64)}; it has ${names}${advice}`,
  );
}

/** Runs one of the built-in administration queries. @throws as a read */
export async function runOperatorQuery<Value>(
  access: ServiceAccess,
  { route, name, input }: { readonly route: Route; readonly name: string; readonly input: unknown },
  options: ReadOptions,
): Promise<{ readonly version: number; readonly value: Value }> {
  const call = { name, key: '', firstVersion: 1, lastVersion: 1, inputs: [input] };
  const reply = await sendEncodedQuery(access, route, call, options).catch(rethrowWithReasonOnly);
  return { version: reply.version, value: reply.result as Value };
}

/**
 * Leaves only the reason of a refusal. The node's message would blame the service, which has had no
 * part in it.
 */
function rethrowWithReasonOnly(error: unknown): never {
  if (!(error instanceof KommanderError) || error.code !== 'REQUEST_REFUSED') throw error;
  const reason = String(error.details.reason);
  throw new KommanderError(reason, { code: 'REQUEST_REFUSED', details: { reason } });
}
