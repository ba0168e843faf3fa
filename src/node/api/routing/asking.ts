// Sends a query of a service as bytes, which reach a replica in any thread or on any node.

import type { PartitionId } from '../../../ports/wal.ts';
import type { Call } from '../../../typed/call.ts';
import type { Answer } from '../../../typed/instance.ts';
import { instanceOf } from '../../../typed/machine.ts';
import { encodeRequest } from '../../../typed/service/formats.ts';
import { throwUnpacked } from '../../../typed/service/query-errors.ts';
import type { CallOptions, ReadOptions, Route } from '../../shared/index.ts';
import { type ServiceAccess, valid } from './service-access.ts';
import { answerIn } from './typed-handles.ts';

/** Sends a query to the partition at the end of a route. */
export async function ask(
  { owner }: ServiceAccess,
  route: Route,
  call: Call,
  options: ReadOptions,
): Promise<{ readonly partitionId: PartitionId; readonly index: number; readonly answer: Answer }> {
  const request = valid(encodeRequest, call, owner.timeMs());
  const { partitionId, index, answer } = await route.query(request, options).catch(throwUnpacked);
  const machine = owner.isMerged(partitionId) ? undefined : owner.machineOf(partitionId);
  return {
    partitionId,
    index,
    answer: (await answerIn(answer, instanceOf(machine)?.checkHeap)) as Answer,
  };
}

/** Asks the partition at the end of a route for its version, which is 0 until it has one. */
export async function versionAt(
  access: ServiceAccess,
  route: Route,
  { timeoutMs, signal }: CallOptions,
): Promise<{ readonly partitionId: PartitionId; readonly version: number }> {
  const call = { name: '_version', key: '', firstVersion: 1, lastVersion: 1, inputs: [] };
  const options = { timeoutMs, signal } as ReadOptions;
  const { partitionId, answer } = await ask(access, route, call, options);
  const version = answer[1] as number;
  if (version <= access.versions.newest.number) access.reached.set(partitionId, version);
  return { partitionId, version };
}
