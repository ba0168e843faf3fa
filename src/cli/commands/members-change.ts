// Plans a change of the members, shows it and carries it out, through the HTTP API. The node
// decides which steps are safe. A change that takes long is continued by further requests, so that
// no connection has to last.

import type { Command } from 'commander';
import { isKommanderError, UntypedKommanderError } from '../../base/errors.ts';
import { twoVotersIn } from '../../base/wording.ts';
import type { MembersJson, StepsJson } from '../../http/operators/json/members.ts';
import type { MemberRole, WantedRole } from '../../index.ts';
import { systemClock } from '../../time/system-clock.ts';
import { callRoute, jsonOf } from '../remote/requests.ts';
import type { Target } from '../remote/target.ts';
import { waitUntil } from '../remote/waiting.ts';
import { isJson, note, print, show } from '../terminal/output.ts';
import { type Progress, withPolling } from '../terminal/progress.ts';
import { stepsTable } from '../text/members.ts';

/**
 * Milliseconds that a node works on a change for one request, less than the time-out of requests.
 * The next request continues the change.
 */
const requestMs = 15_000;
/** The first request is shorter, so that the user soon hears what a change waits for. */
const firstRequestMs = 3_000;
/** Milliseconds for a node that was just admitted to connect. */
const connectMsMax = 2_000;
const pollMs = 100;

export type Roles = Readonly<Record<string, WantedRole>>;
type PartitionJson = StepsJson['partitions'][number];

/** The context of one invocation of a `kommander members` subcommand. */
export interface Change {
  readonly command: Command;
  readonly progress: Progress;
  readonly target: Target;
  /** Undefined means all partitions. */
  readonly partitions: readonly number[] | undefined;
  readonly isDryRun: boolean;
  /** On the monotonic clock. */
  readonly deadlineMs: number;
}

/** The body of `POST /v1/members`. */
interface MembersRequest {
  readonly members: Roles;
  readonly partitions: readonly number[] | undefined;
}

/**
 * Gives nodes their roles. With `removesOthers`, the present members that are not named are
 * removed. Nodes that join later stay.
 */
export async function setRoles(
  change: Change,
  named: Roles,
  removesOthers: boolean,
): Promise<void> {
  const memberList = await settledMembers(change, named);
  const others = removesOthers ? memberList.map(({ node }) => [node, 'removed'] as const) : [];
  const members = { ...Object.fromEntries(others), ...named };
  await planAndApply(change, memberList, {
    requests: [{ members, partitions: change.partitions }],
  });
}

/** Gives a node the role `to` wherever it has the role `from`. */
export async function switchRole(
  change: Change,
  node: string,
  { from, to }: { readonly from: MemberRole; readonly to: MemberRole },
): Promise<void> {
  const memberList = await settledMembers(change, { [node]: to });
  const present = await presentMembers(change);
  const partitions = present.flatMap((each) =>
    roleIn(each, [node]) === from ? each.partition : [],
  );
  if (partitions.length === 0)
    showUnchanged(change, `there is no partition where ${node} is a ${from}`);
  else
    await planAndApply(change, memberList, { requests: [{ members: { [node]: to }, partitions }] });
}

/** Takes a node out of the cluster, or only out of the partitions of the change. */
export async function removeNode(change: Change, node: string): Promise<void> {
  const { partitions } = change;
  const memberList = await settledMembers(change, { [node]: 'removed' });
  const members: Roles = { [node]: partitions === undefined ? 'removed' : 'none' };
  if (memberList.every((each) => each.node !== node))
    showUnchanged(change, noMemberText(memberList, node));
  else await planAndApply(change, memberList, { requests: [{ members, partitions }] });
}

/**
 * Replaces the node `old` with `next`. In each partition, `next` gets the higher of the two nodes'
 * roles. No step of the replacement changes that higher role, so an interrupted command can be
 * repeated.
 */
export async function replaceNode(
  change: Change,
  { old, next }: { readonly old: string; readonly next: string },
): Promise<void> {
  const memberList = await settledMembers(change, { [old]: 'removed', [next]: 'voter' });
  const replaced = memberList.find(({ node }) => node === old);
  if (replaced === undefined) return showUnchanged(change, noMemberText(memberList, old));
  const isPermanent = change.partitions === undefined;
  const groups = Map.groupBy(await presentMembers(change), (each) => roleIn(each, [old, next]));
  if (isPermanent && groups.size === 1) {
    const [role = 'none'] = groups.keys();
    const members: Roles = { [old]: 'removed', [next]: role };
    return await planAndApply(change, memberList, {
      requests: [{ members, partitions: undefined }],
    });
  }
  // A change of the old node's role would wait until that node has joined, which may never happen.
  const oldNodeRole: Roles = isPermanent && replaced.phase === 'joining' ? {} : { [old]: 'none' };
  const requests = [...groups]
    .map(([role, group]) => ({
      members: { ...oldNodeRole, [next]: role },
      partitions: group.map(({ partition }) => partition),
    }))
    .sort((a, b) => Number(a.partitions.includes(0)) - Number(b.partitions.includes(0)));
  // If the removal is refused, that must happen before the first step.
  if (isPermanent)
    await planOf(change, { members: { [old]: 'removed', [next]: 'voter' }, partitions: undefined });
  await planAndApply(change, memberList, { requests, removedLast: isPermanent ? [old] : [] });
}

type MemberList = MembersJson['members'];

/**
 * Returns the member list. It first waits until the named nodes, except those to be removed, have
 * finished joining, because the cluster changes the roles of a joining node by itself.
 *
 * @throws UNKNOWN_NODE a node that stays is not a member
 */
async function settledMembers(change: Change, named: Roles): Promise<MemberList> {
  const staying = Object.entries(named).filter(([, role]) => role !== 'removed');
  // With an empty list of partitions, a request changes no role. Planning it validates the node
  // ids.
  const request = { members: Object.fromEntries(staying), partitions: [] };
  await planOf(change, request);
  let memberList = await readMembers(change);
  const unknown = Object.keys(named).filter((id) => memberList.every(({ node }) => node !== id));
  if (unknown.length > 0) {
    // The contacted node may have a stale member list. To plan a removal, it fetches the newest
    // list from the leader.
    await planOf(change, removalOf(unknown));
    memberList = await readMembers(change);
  }
  for (const { node, phase, reachable } of memberList) {
    if (phase !== 'joining' || !Object.hasOwn(request.members, node)) continue;
    const effect = change.isDryRun ? 'the steps may be others afterwards' : 'waiting for it';
    note(
      change.command,
      `${node} is still joining${reachable ? '' : ', and not connected'}; ${effect}`,
    );
    if (!change.isDryRun)
      await requestUntilDone(change, { members: { [node]: 'none' }, partitions: [] });
  }
  await awaitNewNodes(
    change,
    Object.keys(named).filter((node) => named[node] === 'voter'),
  );
  return memberList;
}

/**
 * A node that joins without a role is a member a moment before it is connected. Until it is
 * connected, making it a voter could be refused.
 */
async function awaitNewNodes(change: Change, nodes: readonly string[]): Promise<void> {
  const isAwaited = ({ node, reachable, voterOf, learnerOf }: MemberList[number]): boolean =>
    nodes.includes(node) && !reachable && voterOf.length + learnerOf.length === 0;
  const waitMs = Math.min(connectMsMax, remainingMsOf(change) / 2);
  await waitUntil(async () => !(await readMembers(change)).some(isAwaited), { waitMs, pollMs });
}

async function readMembers({ target }: Change): Promise<MemberList> {
  return (await jsonOf<MembersJson>(target, '/v1/members')).members;
}

function removalOf(nodes: readonly string[]): MembersRequest {
  const members = Object.fromEntries(nodes.map((node) => [node, 'removed'] as const));
  return { members, partitions: undefined };
}

function noMemberText(memberList: MemberList, node: string): string {
  const members = memberList.map((each) => each.node).join(', ');
  return `${node} is not a member; the members are ${members}`;
}

function showUnchanged({ command }: Change, reason?: string): void {
  show(
    command,
    { outcome: 'unchanged', steps: [], removed: [], kept: [], reason },
    () => `nothing to change${reason === undefined ? '' : `: ${reason}`}\n`,
  );
}

async function presentMembers(change: Change): Promise<readonly PartitionJson[]> {
  return (await planOf(change, { members: {}, partitions: change.partitions })).partitions;
}

/** The highest role that one of the nodes has. */
function roleIn({ voters, learners }: PartitionJson, nodes: readonly string[]): MemberRole {
  if (nodes.some((node) => voters.includes(node))) return 'voter';
  return nodes.some((node) => learners.includes(node)) ? 'learner' : 'none';
}

/** Shows the steps and, without `--plan`, makes them. */
async function planAndApply(
  change: Change,
  memberList: MemberList,
  work: { readonly requests: readonly MembersRequest[]; readonly removedLast?: readonly string[] },
): Promise<void> {
  const { requests, removedLast = [] } = work;
  const plans: StepsJson[] = [];
  for (const request of requests) plans.push(await planOf(change, request));
  const steps = plans.flatMap((plan) => plan.steps);
  const removed = [...plans.flatMap((plan) => plan.removed), ...removedLast];
  const retainedNodes = memberList
    .filter(({ node, phase }) => phase === 'leaving' && !removed.includes(node))
    .filter(({ node }) => requests.some(({ members }) => Object.hasOwn(members, node)))
    .map(({ node }) => node);
  const text = [
    ...retainedNodes.map((node) => `${node} stays in the cluster\n`),
    steps.length === 0 ? '' : stepsTable(steps),
    ...removed.map((node) => `${node} leaves the cluster permanently\n`),
  ].join('');
  if (text === '') return showUnchanged(change);
  const { command } = change;
  warnOfTwoVoters(change, steps);
  if (change.isDryRun)
    return show(command, { outcome: 'planned', steps, removed, kept: retainedNodes }, () => text);
  if (!isJson(command)) print(text);
  for (const request of requests)
    await withPolling(requestUntilDone(change, request), async (signal) => {
      const remainingCount = await countSteps(change, requests, signal);
      change.progress(
        `${Math.max(0, steps.length - remainingCount)} of ${steps.length} steps done`,
      );
    });
  if (removedLast.length > 0) await requestUntilDone(change, removalOf(removedLast));
  show(command, { outcome: 'done', steps, removed, kept: retainedNodes }, () => 'done\n');
}

function warnOfTwoVoters({ command }: Change, steps: StepsJson['steps']): void {
  // The map keeps the last step of each partition, which has the final number of voters.
  const counts = new Map(steps.map(({ partition, voters }) => [partition, voters.length]));
  const text = twoVotersIn([...counts].flatMap(([id, count]) => (count === 2 ? id : [])));
  if (text !== undefined) note(command, `warning: after this change, ${text}`);
}

/** The number of steps that remain. */
async function countSteps(
  { target }: Change,
  requests: readonly MembersRequest[],
  signal: AbortSignal,
): Promise<number> {
  let count = 0;
  for (const request of requests) {
    const init = { body: { ...request, plan: true }, signal };
    count += (await callRoute<StepsJson>({ ...target }, '/v1/members', init)).steps.length;
  }
  return count;
}

/** Repeats the request until the members have the requested roles or the deadline has passed. */
async function requestUntilDone(change: Change, request: MembersRequest): Promise<void> {
  let timeoutError: unknown;
  let lastReason = '';
  do {
    const timeoutMs = Math.min(
      lastReason === '' ? firstRequestMs : requestMs,
      remainingMsOf(change),
    );
    try {
      await callRoute(change.target, '/v1/members', { body: { ...request, timeoutMs } });
      return;
    } catch (error) {
      // The node that is asked has completed its own removal between two requests.
      if (
        isKommanderError(error, 'NODE_REMOVED') &&
        request.members[error.details.nodeId] === 'removed'
      )
        return;
      const isTimeout = isKommanderError(error, 'MEMBERSHIP_TIMEOUT');
      if (!isTimeout && !isKommanderError(error, 'NO_LEADER')) throw withRetryAdvice(error);
      // NO_LEADER says that nothing was changed, but an earlier request may have changed something.
      // So an earlier error is kept.
      if (isTimeout || timeoutError === undefined) timeoutError = error;
      const reason = isTimeout ? error.details.reason : 'no leader answers';
      const isNewReason = reason !== lastReason && request.partitions?.length !== 0;
      if (isNewReason && systemClock.monotonicMs() < change.deadlineMs)
        note(change.command, `partition ${error.details.partitionId}: ${reason}`);
      lastReason = reason;
    }
  } while (systemClock.monotonicMs() < change.deadlineMs);
  throw timeoutError;
}

function remainingMsOf({ deadlineMs }: Change): number {
  return Math.max(1, Math.ceil(deadlineMs - systemClock.monotonicMs()));
}

/** If the contacted node has stopped answering, returns an error that says how to resume. */
function withRetryAdvice(error: unknown): unknown {
  const codes: readonly string[] = ['OUTCOME_UNKNOWN', 'TRANSPORT_FAILED', 'SERVER_CLOSING'];
  if (!isKommanderError(error) || !codes.includes(error.code)) return error;
  return new UntypedKommanderError(
    'the node stopped answering during the change; what was done stays: run the same command again, with --url of a running node',
    { code: 'OUTCOME_UNKNOWN', cause: error },
  );
}

function planOf({ target }: Change, request: MembersRequest): Promise<StepsJson> {
  return callRoute(target, '/v1/members', { body: { ...request, plan: true } });
}
