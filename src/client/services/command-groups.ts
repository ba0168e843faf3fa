// Sends the commands of a service in groups (core/write-groups.ts). The client only guesses which
// partition's hash range a command belongs to. The node returns `null` for the commands that it
// cannot write in that partition, and the client resends them one by one.

import { isKommanderError } from '../../base/errors.ts';
import {
  callAsGroup,
  type GroupKind,
  groupCharsMax,
  joinGroup,
  type Limits,
  mayGroup,
  type Outcomes,
} from '../core/write-groups.ts';
import type { Fields } from '../protocol/answers.ts';
import {
  callAlone,
  decodeFinalResult,
  type FinalResult,
  type Remote,
  type ServiceCall,
  ServiceRequest,
} from './calls.ts';
import { type ServiceRange, ServiceRanges } from './ranges.ts';

/** Adds leader routing and the grouping of commands to a client's state for a service. */
export function withGroups(plain: Remote): Remote {
  const ranges = new ServiceRanges();
  const commands: GroupKind<ServiceRange, ServiceCall, FinalResult> = {
    leaderOf: (_, range) => range.leader,
    sendSingle: (writer, call, limits) => callAlone({ ...remote, writer }, call, {}, limits),
    sendGroup: (writer, range, group) => callTogether({ ...remote, writer }, range, group),
    forget: (_, range) => ranges.forget(range),
  };
  function callInGroup(call: ServiceCall, limits: Limits): Promise<FinalResult> {
    const charCount = call.name.length + call.input.length;
    const mayJoin =
      mayGroup(remote.writer) &&
      charCount <= groupCharsMax / 4 &&
      remote.names.get(call.name)?.isQuery === false;
    const range = mayJoin ? ranges.rangeAt(call.hash) : undefined;
    if (range === undefined) return callAlone(remote, call, {}, limits);
    return joinGroup(commands, remote.writer, {
      range,
      call,
      charCount,
      limits,
      isUrgent: call.isUrgent,
    });
  }
  const remote: Remote = { ...plain, ranges, callInGroup };
  return remote;
}

async function callTogether(
  remote: Remote,
  { fromHash, endHash, version: rangeVersion }: ServiceRange,
  group: { readonly calls: readonly ServiceCall[]; readonly limits: Limits },
): Promise<Outcomes<FinalResult>> {
  const { writer, service } = remote;
  const calls = group.calls.map(({ name, input }) => [name, input] as const);
  const read = ({ result }: Fields): Outcomes<FinalResult> | undefined => {
    if (!Array.isArray(result) || result.length !== calls.length) return undefined;
    const finalResults = result.map((each: unknown) =>
      each === null ? null : decodeFinalResult(each),
    );
    return finalResults.includes(undefined) ? undefined : (finalResults as Outcomes<FinalResult>);
  };
  const requestOf = (idempotencyKey: string, sequence: number) => {
    const target = { service, fromHash, endHash, rangeVersion };
    const operation = { op: 'commands', ...target, idempotencyKey, sequence, calls } as const;
    return new ServiceRequest(remote, operation, fromHash, read);
  };
  try {
    return await callAsGroup(writer, requestOf, group.limits);
  } catch (error) {
    // All calls fail, and none is sent again: the command that an administrator had to skip would
    // stop the partition once more.
    if (isKommanderError(error, 'COMMAND_SKIPPED')) return calls.map(() => error);
    throw error;
  }
}
