// Sends a query of a service as bytes, which reach a replica in any thread or on any node. A
// `Route` leads to the partition that owns a key, and a `Call` has the query's name, its input, and
// the versions of the service for which it was made.

import type { CallOptions, ReadOptions, Route } from '../../node/shared/index.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Call } from '../../services/call.ts';
import type { CallAnswer } from '../../services/instance.ts';
import { instanceOf } from '../../services/machine.ts';
import { encodeRequest } from '../../services/service/formats.ts';
import { needsCaller, throwUnpacked } from '../../services/service/query-errors.ts';
import { lastNumberOf } from '../../services/service/versions.ts';
import { CallTime } from './call-time.ts';
import { orInvalidInput, type ServiceAccess } from './service-access.ts';
import { decodeAnswer } from './typed-handles.ts';

interface Reply {
  readonly partitionId: PartitionId;
  readonly index: number;
  /** The partition's version of the service; 0 if it has none yet. */
  readonly version: number;
  /** False if that version cannot run the query. */
  readonly hasResult: boolean;
  readonly result: unknown;
}

/**
 * Sends a query to the partition at the end of a route. A query may read the identity of its caller
 * (`context.caller`), and its answer must then not be shared between callers. To find that out, the
 * query is first sent without it. If the replica answers that the query needs it, the query is sent
 * again with it, and is remembered in `personalQueries` for later calls.
 */
export async function sendEncodedQuery(
  access: ServiceAccess,
  route: Route,
  call: Call,
  options: ReadOptions,
): Promise<Reply> {
  const { owner, personalQueries } = access;
  const time = new CallTime(owner.timing, options);
  if (call.hidesCaller === true || !personalQueries.has(call.name)) {
    try {
      return await send(
        access,
        route,
        orInvalidInput(encodeRequest, call, owner.timeMs()),
        options,
      );
    } catch (error) {
      if (!needsCaller(error) || call.hidesCaller === true) throw error;
      personalQueries.add(String(error.details.query));
    }
  }
  const request = orInvalidInput(encodeRequest, call, owner.timeMs(), true);
  // Where the query's work has a limit of its own, `timeoutMs` is only for the wait before it.
  return await send(access, route, request, '_work' in options ? options : time.remainingOptions());
}

async function send(
  { owner }: ServiceAccess,
  route: Route,
  request: Uint8Array,
  options: ReadOptions,
): Promise<Reply> {
  const { partitionId, index, answer } = await route.query(request, options).catch(throwUnpacked);
  const machine = owner.isMerged(partitionId) ? undefined : owner.machineOf(partitionId);
  const parts = (await decodeAnswer(answer, instanceOf(machine)?.checkHeap)) as CallAnswer;
  return { partitionId, index, version: parts[0], hasResult: parts.length > 1, result: parts[1] };
}

/** Asks the partition at the end of a route for its version, which is 0 until it has one. */
export async function versionAt(
  access: ServiceAccess,
  route: Route,
  { timeoutMs, signal }: CallOptions,
  reading?: Pick<ReadOptions, 'consistency' | 'maxStalenessMs'>,
): Promise<{ readonly partitionId: PartitionId; readonly version: number }> {
  const call = { name: '_version', key: '', firstVersion: 1, lastVersion: 1, inputs: [] };
  const options = { ...reading, timeoutMs, signal } as ReadOptions;
  const { partitionId, result } = await sendEncodedQuery(access, route, call, options);
  const version = result as number;
  // Caches the version for later calls, unless it is later than this node knows.
  if (version <= lastNumberOf(access.versions)) access.seenVersions.set(partitionId, version);
  return { partitionId, version };
}
