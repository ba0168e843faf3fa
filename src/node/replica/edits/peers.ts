// Compares this node's commands with those of its peers, whose gossip has their fingerprints. Of
// two nodes that differ in a version that one of them runs, the one that has just started stops.

import { decode, encode } from '../../../base/codec.ts';
import type { KommanderError } from '../../../base/errors.ts';
import { editedCommands } from '../../../ports/fingerprints.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { isTakingPart, poll, releaseOf } from '../../peers/index.ts';
import {
  acceptanceOf,
  type CodeReport,
  codeReportCodec,
  fingerprintsCodec,
  limitsIn,
} from '../../shared/index.ts';
import { serviceNameOf } from '../code-gate.ts';
import type { Replicas } from '../state/context.ts';
import type { Edit, PeerCode } from '../state/edits.ts';
import { editText, otherCodeBeside } from './errors.ts';
import { exchangeMarks } from './marks.ts';
import { storeEdits } from './record.ts';

/** For so many election timeouts after its start, a node gives way to a peer with other code. */
const yieldingElections = 10;

/** For the gossip; undefined if this node has no fingerprints. */
export function codeReportOf(replicas: Replicas): Uint8Array | undefined {
  const { edits, node, settings } = replicas;
  if (edits.own.length === 0) return undefined;
  const isRunning = !edits.isChecking && (node.state === 'running' || node.state === 'forming');
  return encode(codeReportCodec, {
    startedAt: node.startedAt,
    codeId: edits.codeId,
    acceptCode: settings.acceptCode,
    fingerprints: edits.ownBytes,
    running: isRunning ? runningVersions(replicas) : undefined,
  });
}

/**
 * Leaves out a service of which a replica has stopped. Its correction is an edit, which must be
 * able to start beside this node.
 */
function runningVersions(replicas: Replicas): Edit[] {
  const services = Map.groupBy(
    replicas.partitions.values().filter(({ versionState }) => versionState !== undefined),
    ({ id }) => serviceNameOf(replicas, id) ?? '',
  );
  return [...services].flatMap(([machine, partitions]) => {
    if (partitions.some(({ stopError }) => stopError !== undefined)) return [];
    const versions = new Set(
      partitions.map(({ versionState }) => versionState?.facts.version ?? 0),
    );
    return Array.from(versions, (version) => ({ machine, version }));
  });
}

/** Called for each gossip of a member. @throws MalformedBytesError */
export function hearCode(replicas: Replicas, peer: NodeId, bytes: Uint8Array | undefined): void {
  const { peers } = replicas.edits;
  if (bytes === undefined) return void peers.delete(peer);
  const report = decode(codeReportCodec, bytes);
  const known = peers.get(peer);
  if (known?.report.startedAt === report.startedAt && known.report.codeId === report.codeId) {
    known.report = report;
    return;
  }
  const edits = editsIn(replicas, report);
  peers.set(peer, { report, edits, toldRevision: -1, isCalled: false, isReported: false });
}

function editsIn({ edits, settings }: Replicas, report: CodeReport): Edit[] {
  if (report.codeId === edits.codeId) return [];
  const acceptance = acceptanceOf(edits.codeId, report.codeId);
  if (settings.acceptCode === acceptance || report.acceptCode === acceptance) return [];
  return editedCommands(edits.own, decode(fingerprintsCodec, report.fingerprints));
}

/**
 * Ends the check of a start with edited code, once a running peer or all peers have been heard, or
 * after an election timeout. @throws APPLY_FAILED a peer runs other code
 */
export async function passPeersCode(replicas: Replicas): Promise<void> {
  const { edits, peers, settings } = replicas;
  if (!edits.isChecking) return;
  const hasHeard = (): boolean =>
    edits.peers.values().some(({ report }) => report.running !== undefined) ||
    peers.table.keys().every((peer) => releaseOf(peers, peer) !== undefined);
  await poll(peers, limitsIn(replicas, settings.electionMs), hasHeard);
  for (const [peer, code] of edits.peers) {
    const refusal = objectionOf(replicas, peer, code);
    if (refusal !== undefined) throw refusal;
  }
  edits.isChecking = false;
  storeEdits(replicas);
  exchangeMarks(replicas);
}

/** Called at every tick. A peer may have been heard only after the start. */
export function tickEdits(replicas: Replicas): void {
  const { edits, node, settings, peers } = replicas;
  for (const [peer, code] of edits.peers) {
    if (!peers.table.has(peer)) edits.peers.delete(peer);
    const error = code.isReported ? undefined : objectionOf(replicas, peer, code);
    if (error === undefined) continue;
    code.isReported = true;
    const isYoung = node.tickCount <= yieldingElections * settings.electionTicks;
    if (isYoung && node.startedAt > code.report.startedAt) return replicas.failNode(error);
    replicas.observe({ level: 'error', name: 'peer-has-other-code', fields: { peer, error } });
  }
  exchangeMarks(replicas);
}

/** For `explain`: the peers that run other commands, each with the names of those. */
export function otherCodePeers(replicas: Replicas): { peer: NodeId; commands: string }[] {
  return [...replicas.edits.peers].flatMap(([peer, code]) => {
    const edits = runningEditsOf(replicas, peer, code);
    return edits.length === 0 ? [] : { peer, commands: editText(edits) };
  });
}

function objectionOf(replicas: Replicas, peer: NodeId, code: PeerCode): KommanderError | undefined {
  const edits = runningEditsOf(replicas, peer, code);
  return edits.length === 0 ? undefined : otherCodeBeside(replicas, peer, { ...code, edits });
}

function runningEditsOf({ peers }: Replicas, peer: NodeId, { report, edits }: PeerCode): Edit[] {
  if (edits.length === 0 || !isTakingPart(peers.table.get(peer))) return [];
  return edits.filter(({ machine, version }) =>
    report.running?.some((each) => each.machine === machine && each.version === version),
  );
}
