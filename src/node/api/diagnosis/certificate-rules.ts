// The diagnosis rules for TLS certificates that will not work, or not for long, although the open
// connections still do. `contact-rules.ts` has the rules for connections that have already failed.
// A `CertificateEnd` is an expiry date: `end` in the node's own chain, and `othersEnd` among the
// CAs that it needs for others. The port `nodes` is the peer port.

import { thresholds } from '../../../base/thresholds.ts';
import { durationText, few, timeText } from '../../../base/wording.ts';
import type { CertificateEnd, CertificateProblem } from '../../../ports/certificates.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { Finding, NodeReport } from '../../shared/index.ts';
import { expiredFinding } from '../../shared/index.ts';
import type { CertificateReport, Facts } from './facts.ts';

type Port = 'nodes' | 'http';

const renewalAdvice: Readonly<Record<CertificateEnd['role'], string | undefined>> = {
  own: undefined,
  intermediate:
    'Append a renewed intermediate to the certificate in place of this one, or replace both; the node reads them without a restart.',
  authority:
    'Add a new CA to the caFile (--tls-ca) of every node and client, then replace all certificates with ones that it has signed, then remove the old CA. Nothing needs a restart.',
};

const unreadStep =
  'Fix the files, or put the previous ones back. The node goes on with those that it has read before, but would not start with these.';
const notYetValidStep = 'Compare the clocks, or use a certificate that is valid already.';
const callerStep =
  'Put the CA or pin back until that node or client has a new certificate, and has connected with it.';
const ifIntendedAdvice =
  'If all clients are ready for the change, this ends by itself after a day.';

const nextSteps: Readonly<Record<Port, Record<CertificateProblem['kind'], string>>> = {
  nodes: {
    unread: unreadStep,
    untrusted:
      "Append its intermediate certificates, or add its CA to every node's caFile (--tls-ca) or its key to their pins, or put the previous files back: `openssl verify -CAfile CA -untrusted FILE FILE`.",
    usage:
      'Use a certificate whose extended key usage allows serverAuth and clientAuth, from a CA that may sign it: `openssl x509 -noout -text -in FILE`.',
    names: "Use a certificate with the node's id as a DNS name.",
    early: notYetValidStep,
    caller: callerStep,
  },
  http: {
    unread: unreadStep,
    untrusted: `Append its intermediate certificates, or use one of the previous CA, or add the new CA to caFile (--tls-ca). ${ifIntendedAdvice}`,
    usage:
      'Use a certificate whose extended key usage allows serverAuth, from a CA that may sign it: `openssl x509 -noout -text -in FILE`.',
    names: `Use a certificate with all the names by which clients reach the node. ${ifIntendedAdvice}`,
    early: notYetValidStep,
    caller: callerStep,
  },
};

export function certificateFindings(facts: Facts): Finding[] {
  const { reports, certificates = new Map<NodeId, CertificateReport>() } = facts;
  return [
    ...reports.flatMap((report) => expiryFindings(report, certificates.get(report.nodeId))),
    ...problemFindings(certificates),
  ];
}

/** The certificates of one node that have expired, or will soon. */
function expiryFindings(report: NodeReport, known: CertificateReport | undefined): Finding[] {
  const { nodes, http } = known ?? {};
  // A node with another kind of transport reports only when its own certificate expires.
  const basicExpiry = report.certificate && {
    ...report.certificate,
    role: 'own' as const,
    subject: '',
  };
  const expiries = [
    { port: 'nodes', isOwn: true, end: nodes === undefined ? basicExpiry : nodes.end },
    { port: 'http', isOwn: true, end: http?.end },
    { port: 'nodes', isOwn: false, end: nodes?.othersEnd },
    { port: 'http', isOwn: false, end: http?.othersEnd },
  ] as const;
  return expiries.flatMap(({ end, ...use }, at) => {
    // Both ports may have the same files, and one CA may sign for this node and for others.
    // Each certificate is reported once.
    const isRepeated = expiries.slice(0, at).some((earlier) => isSameExpiry(earlier.end, end));
    if (end === undefined || isRepeated) return [];
    const isNear = end.endsAtMs - report.wallMs <= thresholds.certificateRestMs;
    return isNear ? expiryFinding(report, { ...use, end }) : [];
  });
}

/** What each node finds wrong with its own certificates, and what its peers would refuse. */
function problemFindings(certificates: ReadonlyMap<NodeId, CertificateReport>): Finding[] {
  const refusals = [...certificates].flatMap(([from, report]) =>
    report.refusals.map(({ peer, problem: { kind, text } }) => ({
      peer,
      problem: { kind, text: `${from} would refuse it: ${text}` },
    })),
  );
  const nodeIds = new Set([...certificates.keys(), ...refusals.map(({ peer }) => peer)]);
  return [...nodeIds].flatMap((nodeId) => {
    const { nodes, http } = certificates.get(nodeId) ?? {};
    const refused = refusals.flatMap(({ peer, problem }) => (peer === nodeId ? problem : []));
    const peerPortProblems = nodes?.problems ?? [];
    const httpProblems = http?.problems.filter(
      ({ text }) => !peerPortProblems.some((each) => each.text === text),
    );
    return [
      ...unusableFinding(nodeId, 'nodes', [...peerPortProblems, ...refused]),
      ...unusableFinding(nodeId, 'http', httpProblems ?? []),
    ];
  });
}

function unusableFinding(
  nodeId: NodeId,
  port: Port,
  problems: readonly CertificateProblem[],
): Finding[] {
  if (problems.length === 0) return [];
  const kinds = [...new Set(problems.map(({ kind }) => kind))];
  const owner = ownerText(nodeId, port);
  const summary = kinds.every((kind) => kind === 'unread')
    ? `the certificate files of ${owner} cannot be used, so it would not start again`
    : `new connections with ${owner} will fail because of certificates; the open ones still work`;
  const advice = kinds.map((kind) => nextSteps[port][kind]);
  if (port === 'nodes') advice.push('Restart no node until this finding is gone.');
  return [
    {
      cause: 'certificate-unusable',
      severity: 'warning',
      nodeId,
      summary,
      evidence: few(problems.map(({ text }) => text)),
      nextStep: advice.join(' '),
    },
  ];
}

function isSameExpiry(a: CertificateEnd | undefined, b: CertificateEnd | undefined): boolean {
  return a?.endsAtMs === b?.endsAtMs && a?.subject === b?.subject && a?.file === b?.file;
}

function expiryFinding(
  { nodeId, wallMs }: NodeReport,
  { port, end, isOwn }: { port: Port; end: CertificateEnd; isOwn: boolean },
): Finding {
  const { role, subject, file, endsAtMs } = end;
  const owner = ownerText(nodeId, port);
  const what = {
    own: `the certificate of ${owner}`,
    intermediate: `an intermediate certificate of ${owner}`,
    authority: isOwn ? `the CA of ${owner}` : `a CA that ${owner} needs for others`,
  }[role];
  const expired = expiredFinding(nodeId, [
    `${role === 'own' ? '' : `${subject} in `}${file} is valid until ${timeText(endsAtMs)}, and the node's clock shows ${timeText(wallMs)}`,
  ]);
  const finding = { ...expired, nextStep: renewalAdvice[role] ?? expired.nextStep };
  if (endsAtMs >= wallMs) {
    const summary = `${what} expires in ${durationText(endsAtMs - wallMs)}`;
    return { ...finding, cause: 'certificate-expiring', severity: 'warning', summary };
  }
  const summary = `${what} has expired: new connections with it fail`;
  // `certificate-expired` is reserved for a node that is about to lose all its peers.
  if (port === 'nodes' && isOwn) return { ...finding, summary };
  return { ...finding, cause: 'certificate-unusable', summary };
}

function ownerText(nodeId: NodeId, port: Port): string {
  return port === 'nodes' ? `node ${nodeId}` : `the HTTP port of node ${nodeId}`;
}
