// The findings that machines report of themselves (`services/health.ts`), and their format.

import { type Codec, choice, list, record, text } from '../../../base/codec.ts';
import { few } from '../../../base/wording.ts';
import { type Health, healthLimits, type MachineFinding } from '../../../services/health.ts';
import { type Finding, findingCauses } from '../../shared/index.ts';
import type { ServiceReport } from './facts.ts';
import { partitionFields } from './partition-rules.ts';

const { listMax } = healthLimits;

export const healthCodec: Codec<Health> = record<Pick<Health, 'findings'>>({
  findings: list(
    record<MachineFinding>({
      // `checkedHealth` gives every finding a cause, if only an empty one, so it is not optional.
      cause: text,
      severity: choice(['critical', 'warning', 'info']),
      summary: text,
      evidence: list(text, listMax),
      nextStep: text,
    }),
    listMax,
  ),
});

/** Equal findings of several partitions of a machine become one, with the evidence of a few. */
export function healthFindings(reports: readonly ServiceReport[]): Finding[] {
  const all = reports
    .toSorted((one, other) => one.partitionId - other.partitionId)
    .flatMap(({ machine, partitionId, health }) =>
      (health?.findings ?? []).map((finding) => ({ machine, partitionId, finding })),
    );
  const groups = Map.groupBy(all, ({ machine, finding }) =>
    JSON.stringify([machine, { ...finding, evidence: [] }]),
  );
  return [...groups.values()].flatMap((parts) => {
    const ids = [...new Set(parts.map(({ partitionId }) => partitionId))];
    const lines = parts.flatMap(({ partitionId, finding }) =>
      finding.evidence.map((line) => `partition ${partitionId}: ${line}`),
    );
    return (ids.length > 1 ? parts.slice(0, 1) : parts).map(({ machine, finding }) => ({
      ...finding,
      service: machine,
      cause: findingCauses.find((each) => each === finding.cause) ?? 'service-unhealthy',
      ...(ids.length > 1 && { evidence: few(lines) }),
      ...partitionFields(ids),
    }));
  });
}
