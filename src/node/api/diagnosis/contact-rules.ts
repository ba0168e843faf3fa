// The rules of `kommander explain` for nodes that cannot reach each other. They turn the reports of
// the nodes (`facts`) into findings, each with a cause, evidence and a next step.
//
// Each peer that a node has no contact with gives a `Complaint`, whose cause is read from the error
// of the last attempt to connect. The rules then decide who is at fault:
// - the asked node (the one that runs the diagnosis, `facts.ownReport`), if it fails with all its
//   peers in the same way;
// - the network between two nodes, if a peer does not answer one node but another reaches it;
// - otherwise the peer.

import { oldestGeneration, releaseVersion, tooOldAdvice } from '../../../base/release.ts';
import { thresholds } from '../../../base/thresholds.ts';
import { durationText, emptiedFinding, few, listed } from '../../../base/wording.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { causeOfFailure, type FailureCause, failureText } from '../../peers/index.ts';
import type { ConnectionReport, Finding, NodeReport } from '../../shared/index.ts';
import { expiredFinding, findingCauses, otherDirectoryFinding } from '../../shared/index.ts';
import type { Facts } from './facts.ts';
import { isExpired } from './node-rules.ts';

type ContactCause = FailureCause | 'directory-emptied' | 'directory-refused' | 'node-unreachable';

/** What one node says about a peer. */
interface Complaint {
  readonly from: NodeId;
  readonly peer: NodeId;
  readonly cause: ContactCause;
  readonly reason: string;
  readonly silentMs: number;
  /** The silence is longer than it takes to connect to a node that has just started. */
  readonly isPersistent: boolean;
}

export function contactFindings(facts: Facts): Finding[] {
  const members = new Set([
    facts.ownReport.nodeId,
    ...facts.ownReport.connections.map(({ peer }) => peer),
  ]);
  // A node with an expired certificate says so in its own report, which explains the failures in
  // both directions.
  const expired = facts.reports.filter(isExpired).map(({ nodeId }) => nodeId);
  // A `blocked` node reports that its event loop has stalled, and a `busy` one runs a migration.
  // Either explains its silence.
  const blocked = facts.reports.flatMap((report) => (report.blocked ? report.nodeId : []));
  const busy = [...(facts.migratingPeers ?? [])].filter(
    ([peer]) => !hasContactWith(facts.ownReport, peer),
  );
  const successors = successorsOf(facts);
  const { tooOldPeers = new Map<NodeId, number>() } = facts;
  const complaints = facts.reports
    .flatMap(complaintsOf)
    .filter(({ peer }) => !successors.has(peer) && !tooOldPeers.has(peer))
    .filter(({ peer }) => !busy.some(([nodeId]) => nodeId === peer))
    .filter(({ peer, cause }) => cause !== 'node-unreachable' || !blocked.includes(peer))
    .filter(({ peer }) => members.has(peer) && !expired.includes(peer))
    .filter(({ from, cause }) => !expired.includes(from) || !isMutual(cause));
  const explained = complaints.filter(({ peer }) => facts.addressProblem?.peerIds.includes(peer));
  const others = complaints.filter((each) => !explained.includes(each) || !isNoAnswer(each.cause));
  const addresses = addressFindings(facts, explained);
  const askedNodeAtFault = askedNodeAtFaultFinding(facts.ownReport, others);
  if (askedNodeAtFault !== undefined) return [...addresses, askedNodeAtFault];
  const findings = [
    ...addresses,
    ...[...tooOldPeers].map(tooOldFinding),
    ...busy.map(busyFinding),
    ...[...successors].map(replacedFinding),
  ];
  const brokenLinks: Complaint[] = [];
  for (const [peer, peerComplaints] of Map.groupBy(others, ({ peer }) => peer)) {
    const { cause } = peerComplaints.reduce((one, other) =>
      rank(other) < rank(one) ? other : one,
    );
    if (isNoAnswer(cause) && isReachedByAnyNode(facts, peer))
      brokenLinks.push(...peerComplaints.filter(({ isPersistent }) => isPersistent));
    else if (!isNoAnswer(cause) && isMutual(cause))
      findings.push(refusalFinding(facts.ownReport, { peer, cause }, peerComplaints));
    else findings.push(peerFinding(peer, cause, peerComplaints));
  }
  return brokenLinks.length === 0 ? findings : [...findings, brokenLinkFinding(brokenLinks)];
}

function isNoAnswer(cause: ContactCause): boolean {
  return cause === 'node-down' || cause === 'node-unreachable';
}

function addressFindings(
  { addressProblem, ownReport: { nodeId } }: Facts,
  complaints: readonly Complaint[],
): Finding[] {
  if (addressProblem === undefined || complaints.length === 0) return [];
  const { reason: summary, nextStep } = addressProblem;
  const evidence = evidenceOf(complaints);
  return [{ cause: 'node-unreachable', severity: 'critical', nodeId, summary, evidence, nextStep }];
}

/**
 * Finds nodes whose heartbeats arrive but whose entries do not: a leader's appends, or a follower's
 * forwarded writes. The sender is named, because its peers have answered it.
 */
export function unreachedFindings({ unreachedPeers = new Map() }: Facts): Finding[] {
  return [...unreachedPeers].flatMap(([nodeId, failure]): Finding | [] => {
    if (failure === undefined) return [];
    const peers = listed(failure.peers);
    return {
      cause: 'link-cut',
      severity: 'warning',
      nodeId,
      summary: `the entries of node ${nodeId} did not reach ${peers}, although its heartbeats did`,
      evidence: [
        `${durationText(failure.agoMs)} ago, ${nodeId} waited in vain for them to be acknowledged`,
      ],
      nextStep: `Check whether large packets get from ${nodeId} to ${peers} (\`ping -M do -s 1472 HOST\`). A wrong MTU in a VPN or an overlay network is the usual cause.`,
    };
  });
}

/**
 * The members that no node reaches, and whose address now belongs to another member, with that
 * member. Connections to them fail as if a name or a certificate were wrong, but they are only
 * gone.
 */
function successorsOf(facts: Facts): Map<NodeId, NodeId> {
  const { nodeId, connections } = facts.ownReport;
  const reached = connections.filter(({ silentMs }) => silentMs === 0);
  const owners = new Map(reached.map(({ endpoint, peer }) => [endpoint, peer]));
  owners.set(facts.members?.ownEndpoint, nodeId).delete(undefined);
  const successors = new Map<NodeId, NodeId>();
  for (const { peer, endpoint } of connections) {
    const owner = owners.get(endpoint) ?? peer;
    if (owner !== peer && !isReachedByAnyNode(facts, peer)) successors.set(peer, owner);
  }
  return successors;
}

function replacedFinding([nodeId, successor]: readonly [NodeId, NodeId]): Finding {
  return {
    cause: 'node-down',
    severity: 'critical',
    nodeId,
    summary: `node ${nodeId} is down, and another node has its address`,
    evidence: [`the member ${successor} answers there`],
    nextStep: `Start it with its data directory at another address. If it is gone permanently and a quorum is left: \`kommander members remove ${nodeId}\`.`,
  };
}

function tooOldFinding([nodeId, generation]: readonly [NodeId, number]): Finding {
  return {
    cause: 'upgrade-needed',
    severity: 'critical',
    nodeId,
    summary: `node ${nodeId} is cut off, because its release is too old to work beside ${releaseVersion}`,
    evidence: [`it has generation ${generation}, and needs at least ${oldestGeneration}`],
    nextStep: `${tooOldAdvice}.`,
  };
}

function hasContactWith({ connections }: NodeReport, nodeId: NodeId): boolean {
  return connections.some(({ peer, silentMs }) => peer === nodeId && silentMs === 0);
}

function busyFinding([nodeId, busy]: readonly [NodeId, string]): Finding {
  return {
    cause: 'event-loop-blocked',
    severity: 'warning',
    nodeId,
    summary: `node ${nodeId} does not answer while it runs a migration`,
    evidence: [`it ${busy}`],
    nextStep:
      'Wait: it answers again when the migration has ended. A migration that is SQL does not hold its node, nor does one on a node with the option worker.',
  };
}

function complaintsOf({ nodeId: from, connections, electionMs }: NodeReport): Complaint[] {
  return connections.flatMap((connection) => {
    const { peer, silentMs } = connection;
    const cause = causeOf(connection);
    const isPersistent = silentMs >= thresholds.silentElections * electionMs;
    // These two causes may pass by themselves. Any other is a definite answer, and counts at once.
    const mayBeTransient = cause === 'node-unreachable' || cause === 'connection-dropped';
    if (mayBeTransient ? !isPersistent : silentMs === 0) return [];
    return { from, peer, cause, isPersistent, silentMs, reason: reasonOf(connection, cause) };
  });
}

function causeOf({ failure = '', directory }: ConnectionReport): ContactCause {
  // A node that runs with the wrong data directory closes its port once it knows that it is
  // refused. So test this first, or the node would seem to be down.
  if (directory === 'other') return 'directory-refused';
  return (
    causeOfFailure(failure) ?? (directory === 'empty' ? 'directory-emptied' : 'node-unreachable')
  );
}

function reasonOf(connection: ConnectionReport, cause: ContactCause): string {
  const { endpoint, isConnected, failure } = connection;
  if (cause.startsWith('directory'))
    return 'it showed a directory that the cluster does not know it with';
  if (endpoint === undefined) return 'its address is not known';
  const absence = isConnected ? 'the connection is open but silent' : 'not connected';
  const reason = failure === undefined ? absence : failureText(failure);
  return reason.includes(endpoint) ? reason : `${reason} (${endpoint})`;
}

function rank({ cause }: Complaint): number {
  return findingCauses.indexOf(cause);
}

/** Nodes that say the same share a line. */
function evidenceOf(complaints: readonly Complaint[]): string[] {
  const groups = Map.groupBy(complaints, ({ peer, reason }) => `${peer} ${reason}`);
  const lines = [...groups.values()].map((alike) => {
    const { peer, reason, silentMs } = alike.reduce((a, b) => (b.silentMs < a.silentMs ? b : a));
    const who = `${listed(alike.map(({ from }) => from).sort())} ${alike.length > 1 ? 'have' : 'has'}`;
    return `${who} had no contact with ${peer} for ${durationText(silentMs)}: ${reason}`;
  });
  return few(lines);
}

function isReachedByAnyNode({ reports }: Facts, nodeId: NodeId): boolean {
  return reports.some((report) => hasContactWith(report, nodeId));
}

/**
 * The texts for the causes that look the same from both ends of a connection. `text` stands between
 * the names of the nodes.
 */
const mutualCauses = {
  'wrong-secret': {
    text: 'does not have the same secret as',
    nextStep:
      'Give all nodes the same option security (--security) and the same secret; compare with `sha256sum FILE`. A changed secret file is read without a restart.',
  },
  'certificate-refused': {
    text: 'cannot agree on certificates with',
    nextStep:
      "Each certificate needs its node's id as a DNS name, and a CA or pin that the others trust: `openssl verify -CAfile CA FILE`. Check the clock too.",
  },
  'node-mismatched': {
    text: 'does not have the same cluster, addresses or protocol as',
    nextStep:
      'Compare the options members, partitions and security, and the release, with those of the other nodes. `kommander doctor` checks them, given as flags. A proxy between nodes must pass TCP or gRPC.',
  },
  'connection-dropped': {
    text: 'gets no further than the start of a connection with',
    nextStep:
      'Something accepts the connections and closes them. Behind a proxy, check that the node runs and that the proxy reaches it. Check that both sides use TLS or neither: `kommander doctor` with the options of the node.',
  },
  'node-unreachable': {
    text: 'is cut off from',
    nextStep:
      'Check its host, network, firewall and any proxy. `kommander explain --url URL` at another node shows the other side.',
  },
} as const;

/** Whether the cause looks the same from both ends, and so does not tell which is at fault. */
function isMutual(cause: ContactCause): cause is keyof typeof mutualCauses {
  return cause in mutualCauses;
}

/** Blames the asked node if it has the same complaint about all its peers, and has two or more. */
function askedNodeAtFaultFinding(
  own: NodeReport,
  complaints: readonly Complaint[],
): Finding | undefined {
  const { nodeId, connections } = own;
  const cause = complaints[0]?.cause;
  const sameComplaints = complaints.filter((each) => each.from === nodeId && each.cause === cause);
  if (
    cause === undefined ||
    !isMutual(cause) ||
    sameComplaints.length < Math.max(2, connections.length)
  )
    return undefined;
  const { text, nextStep } = mutualCauses[cause];
  const caveat = cause === 'node-unreachable' ? ', unless their hosts are all down' : '';
  const summary = `node ${nodeId} ${text} ${listed(sameComplaints.map(({ peer }) => peer))}${caveat}`;
  return {
    cause,
    severity: 'critical',
    nodeId,
    summary,
    evidence: evidenceOf(sameComplaints),
    nextStep,
  };
}

function peerFinding(
  nodeId: NodeId,
  cause: ContactCause,
  peerComplaints: readonly Complaint[],
): Finding {
  const evidence = evidenceOf(peerComplaints);
  const finding = { cause, severity: 'critical', nodeId, evidence } as const;
  const ifGone = `If its host is gone permanently and a quorum is left: \`kommander members remove ${nodeId}\`.`;
  switch (cause) {
    case 'directory-emptied':
      return emptiedFinding(nodeId, evidence);
    case 'directory-refused':
      return otherDirectoryFinding(nodeId, evidence);
    case 'certificate-expired':
      return expiredFinding(nodeId, evidence);
    case 'node-down':
      return {
        ...finding,
        summary: `node ${nodeId} is down: its address refuses connections`,
        nextStep: `Look at the end of its log, and start it with its data directory. ${ifGone}`,
      };
    default:
      return {
        ...finding,
        summary: `node ${nodeId} does not answer: the network is cut, or the node is frozen or gone`,
        nextStep: `Check its host, network, firewall and any proxy, and ask it: \`kommander explain --url URL\`. ${ifGone}`,
      };
  }
}

function refusalFinding(
  own: NodeReport,
  { peer, cause }: { readonly peer: NodeId; readonly cause: keyof typeof mutualCauses },
  peerComplaints: readonly Complaint[],
): Finding {
  const { text, nextStep } = mutualCauses[cause];
  const others = listed(peerComplaints.flatMap((each) => (each.cause === cause ? each.from : [])));
  const summary = `node ${peer} ${text} ${others}`;
  // Without a third node that is in contact, nothing tells which of the two is at fault.
  const blame = own.connections.some(({ silentMs }) => silentMs === 0) ? { nodeId: peer } : {};
  return {
    cause,
    severity: 'critical',
    ...blame,
    summary,
    evidence: evidenceOf(peerComplaints),
    nextStep,
  };
}

function brokenLinkFinding(brokenLinks: readonly Complaint[]): Finding {
  const pairs = new Set(brokenLinks.map(({ from, peer }) => [from, peer].sort().join('–')));
  return {
    cause: 'link-cut',
    severity: 'warning',
    summary: `nodes that run do not reach each other: ${listed([...pairs])}`,
    evidence: evidenceOf(brokenLinks),
    nextStep:
      'Check routes, firewalls and proxies in both directions, and the addresses in `kommander members`.',
  };
}
