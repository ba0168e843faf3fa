// Part of `kommander doctor`: evaluates the replies of other nodes. It checks that they are
// reachable and accept the credentials, and compares their clocks and releases.

import { notesOf } from '../../base/error-notes.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import { portAdvice } from '../../base/http-errors.ts';
import {
  isGenerationTooOld,
  ownGeneration,
  releaseVersion,
  tooOldAdvice,
} from '../../base/release.ts';
import { durationText, listed } from '../../base/wording.ts';
import type { Address, Reply } from '../../offline/index.ts';
import type { ServeOptions } from '../../server/options/serve.ts';
import { isIdList } from '../../server/options/values.ts';
import { type Check, failed, ok, warning } from './check.ts';
import { judgeClocks, judgeVersions, type NodeRelease, type PeerClock } from './verdicts.ts';

/**
 * A list of first members may still name nodes that have left or moved. Drops the replies and
 * errors from their old addresses, by the newest member list that a peer has sent.
 */
export function withoutFormerMembers(replies: readonly Reply[]): readonly Reply[] {
  const [roster] = replies
    .flatMap(({ nodeId, answer }) =>
      !isKommanderError(answer) && answer.kind === 'member' && answer.nodeId === nodeId
        ? answer.roster
        : [],
    )
    .sort((a, b) => b.version - a.version);
  if (roster === undefined || roster.version === 0) return replies;
  return replies.filter(
    ({ nodeId, endpoint, answer }) =>
      (!isKommanderError(answer) && answer.nodeId === nodeId) ||
      roster.members.some(
        (member) => member.nodeId === nodeId && (member.endpoint ?? endpoint) === endpoint,
      ),
  );
}

export function judgeReplies(options: ServeOptions, replies: readonly Reply[]): Check[] {
  const clocks: PeerClock[] = [];
  const releases: NodeRelease[] = [[options.nodeId, releaseText(releaseVersion, ownGeneration)]];
  const tooOldIds: string[] = [];
  for (const { answer, askedAtMs, tookMs } of replies) {
    if (isKommanderError(answer) || answer.nodeId === options.nodeId) continue;
    const { nodeId: peer, about } = answer;
    releases.push([peer, releaseText(about.release, about.generation)]);
    if (isGenerationTooOld(about.generation)) tooOldIds.push(peer);
    const errorMs = tookMs / 2;
    clocks.push({ peer, aheadMs: about.wallMs - askedAtMs - errorMs, errorMs });
  }
  const hasMajority = 2 * releases.length > replies.length + 1;
  return [
    ...replies.map((reply) => judgeReply(options, reply, hasMajority)),
    judgeClocks(clocks),
    tooOldIds.length === 0
      ? judgeVersions(releases)
      : failed(
          'versions',
          `the release of ${listed(tooOldIds)} is too old to work beside ${releaseVersion}`,
          `${tooOldAdvice}.`,
        ),
  ];
}

function releaseText(release: string, generation: number): string {
  return `${release} (generation ${generation})`;
}

/**
 * @param hasMajority whether this node and the nodes that accept it are a majority; then a refusal
 *   is the fault of the other side
 */
function judgeReply(
  options: ServeOptions,
  { nodeId, endpoint, answer, tookMs }: Reply,
  hasMajority: boolean,
): Check {
  if (isKommanderError(answer)) {
    const check = judgeError(options, answer, hasMajority);
    return nodeId === undefined ? check : { ...check, found: `${nodeId}: ${check.found}` };
  }
  if (nodeId === undefined || nodeId === answer.nodeId)
    return ok('peers', `${answer.nodeId} answers at ${endpoint} in ${durationText(tookMs)}`);
  const found = `${answer.nodeId} answers at ${endpoint}, where ${nodeId} should be`;
  return failed('peers', found, 'Correct the address in --members or --advertise.');
}

/**
 * A peer that does not answer is only a warning, because some node has to be the first to start.
 */
function judgeError(
  { security }: ServeOptions,
  error: KommanderError,
  hasMajority: boolean,
): Check {
  const { code, message } = error;
  if (code === 'PROTOCOL_VERSION') return warning('peers', message);
  if (code === 'NOT_AUTHENTICATED' || code === 'WRONG_CERTIFICATE') {
    const filesHint =
      security === 'shared-secret' ? ' and the secrets (`sha256sum FILE`)' : ' and its files';
    if (hasMajority)
      return warning(
        'peers',
        message,
        'Others accept this node: run `kommander doctor` on that one.',
      );
    return failed('peers', message, `Compare --security${filesHint} on both nodes.`);
  }
  const { ofWrongPort } = notesOf(error);
  if (ofWrongPort !== undefined)
    return failed('peers', ofWrongPort, `Something listens there: ${portAdvice}.`);
  return warning(
    'peers',
    message,
    'Start that node. If it runs, check the address and the firewall.',
  );
}

/**
 * The addresses of other nodes in the options. Addresses that only a discovery or a peer would tell
 * are never contacted.
 */
export function configuredPeers({
  nodeId: localId,
  advertise,
  members,
  join,
}: ServeOptions): Address[] {
  if (typeof join === 'object')
    return join.flatMap((endpoint) => (endpoint === advertise ? [] : { endpoint }));
  if (members === undefined || isIdList(members)) return [];
  return Object.entries(members).flatMap(([nodeId, endpoint]) =>
    nodeId === localId ? [] : { nodeId, endpoint },
  );
}
