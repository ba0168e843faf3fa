// The findings about commands that were edited without a new version (docs/internals/edits.md).

import { type Codec, list, record, text } from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import { few, listed } from '../../../base/wording.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { acceptedUntilOf, awaitedPeers, otherCodePeers } from '../../replica/index.ts';
import type { Finding } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { EditReport, Facts } from './facts.ts';

export const editReportCodec: Codec<EditReport> = record<EditReport>({
  otherCode: list(record({ peer: text, commands: text }), memberCountMax),
  awaited: list(text, memberCountMax),
  acceptOutcomesUntil: text,
});

export function editReport({ replicas }: Api): EditReport {
  const awaited = awaitedPeers(replicas);
  const until = awaited.length === 0 ? '' : acceptedUntilOf(replicas, { timestamp: 0 });
  return { otherCode: otherCodePeers(replicas), awaited, acceptOutcomesUntil: until };
}

export function editFindings({ edits }: Facts): Finding[] {
  const reports = [...(edits ?? [])];
  const differences = reports.flatMap(([nodeId, { otherCode }]) =>
    otherCode.map(({ peer, commands }) => `${listed([nodeId, peer].sort())} differ in ${commands}`),
  );
  if (differences.length === 0) return reports.flatMap(waitFinding);
  const finding: Finding = {
    cause: 'code-edited',
    severity: 'critical',
    summary:
      'the nodes have different commands in one version of a service, so some of its replicas do not work together',
    evidence: few([...new Set(differences)]),
    nextStep:
      'Restart the nodes that have the wrong code with that of the others. To change a command while the cluster runs, write a new version, or run `kommander freeze` before the edit and again after it.',
  };
  return [finding];
}

function waitFinding([nodeId, report]: readonly [NodeId, EditReport]): Finding[] {
  if (report.awaited.length === 0) return [];
  const peers = listed(report.awaited);
  const finding: Finding = {
    cause: 'code-edited',
    severity: 'critical',
    nodeId,
    summary: `node ${nodeId} has edited commands, and waits for ${peers} before it leads their service`,
    evidence: [
      `its log ends with commands that ${peers} may have acknowledged under the former code`,
    ],
    nextStep: `Start ${peers} with the new code. If that is impossible, restart ${nodeId} with \`--accept-outcomes-until ${report.acceptOutcomesUntil}\`, or the option acceptOutcomesUntil; those commands then run under the new code.`,
  };
  return [finding];
}
