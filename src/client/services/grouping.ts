// Commands that would share a batch, for one range of a service, make a group: one call with one
// session, which the partition takes as one list. The rules are those of `core/grouping.ts`, but
// the client only guesses the range, so the node leaves out what it cannot write there.

import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import { callServers } from '../core/calling.ts';
import { tokenOf, withToken } from '../core/credentials.ts';
import {
  type Gathered,
  groupCharsMax,
  groupWithRoom,
  type Limits,
  openGroup,
} from '../core/grouping.ts';
import { stopwatch } from '../core/runtime.ts';
import { rankedFor } from '../core/servers.ts';
import { inSession } from '../core/sessions.ts';
import type { Fields } from '../protocol/answers.ts';
import {
  callAlone,
  type Ending,
  endingOf,
  type Remote,
  type ServiceCall,
  ServiceRequest,
} from './calls.ts';
import type { ServiceRange } from './routes.ts';

class Member {
  readonly call: ServiceCall;
  readonly resolve: (ending: Ending | Promise<Ending>) => void;

  constructor(call: ServiceCall, resolve: Member['resolve']) {
    this.call = call;
    this.resolve = resolve;
  }
}

type Group = Gathered<ServiceRange, Member>;

/** Makes a call, together with others if it can. */
export function callInGroup(remote: Remote, call: ServiceCall, limits: Limits): Promise<Ending> {
  const { writer, routes } = remote;
  const chars = call.name.length + call.input.length;
  const mayJoin =
    writer.gathering !== undefined &&
    writer.admission.callCount > 1 &&
    chars <= groupCharsMax / 4 &&
    routes.names.get(call.name)?.isQuery === false;
  const range = mayJoin ? routes.rangeAt(call.hash) : undefined;
  if (range === undefined) return callAlone(remote, call, {}, limits);
  const token = tokenOf(writer);
  if (typeof token === 'object')
    return withToken(writer, token, limits, (own, rest) =>
      callInGroup({ ...remote, writer: own }, call, rest),
    );
  const group =
    groupWithRoom<Group>(range, { token, limits, chars }) ??
    newGroup(remote, { range, limits, token, members: [], chars: 0 });
  group.chars += chars;
  return new Promise((resolve) => group.members.push(new Member(call, resolve)));
}

function newGroup(remote: Remote, group: Group): Group {
  const servers = rankedFor(remote.writer.servers, group.range.leader);
  return openGroup(group, servers, () => sendGroup(remote, group));
}

/** Never rejects. */
async function sendGroup(shared: Remote, group: Group): Promise<void> {
  const { range, limits, token, members } = group;
  // The token says who the caller is, and a function may give another one by now.
  const remote =
    token === shared.writer.token ? shared : { ...shared, writer: { ...shared.writer, token } };
  const elapsedMs = stopwatch();
  let endings: Endings = [];
  try {
    if (members.length > 1) endings = await endingsOf(remote, group);
  } catch (error) {
    const isFinal =
      !isKommanderError(error) || error.mayHaveCommitted || error.code === 'COMMAND_SKIPPED';
    if (isFinal || elapsedMs() >= limits.timeoutMs)
      endings = members.map(() => ({ error: error as KommanderError }));
    else remote.routes.forget(range);
  }
  const rest = { ...limits, timeoutMs: Math.max(1, limits.timeoutMs - elapsedMs()) };
  for (const [at, { call, resolve }] of members.entries())
    resolve(endings[at] ?? callAlone(remote, call, {}, rest));
}

type Endings = readonly (Ending | null)[];

function endingsOf(remote: Remote, { range, limits, members }: Group): Promise<Endings> {
  const { writer, service } = remote;
  const { fromHash, endHash, version: rangeVersion } = range;
  const calls = members.map(({ call }) => [call.name, call.input] as const);
  const read = ({ result }: Fields): Endings | undefined => {
    if (!Array.isArray(result) || result.length !== calls.length) return undefined;
    const endings = result.map((each: unknown) => (each === null ? null : endingOf(each)));
    return endings.includes(undefined) ? undefined : (endings as Endings);
  };
  return inSession(writer, (idempotencyKey, sequence) => {
    const place = { service, fromHash, endHash, rangeVersion };
    const group = { op: 'commands', ...place, idempotencyKey, sequence, calls } as const;
    return callServers(writer, new ServiceRequest(remote, group, fromHash, read), limits);
  });
}
