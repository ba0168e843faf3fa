// The findings that machines report of themselves (`typed/health.ts`), and their format.

import { type Codec, choice, list, record, text } from '../../../base/codec.ts';
import { type Health, healthLimits, type MachineFinding } from '../../../typed/health.ts';
import { type Finding, findingCauses } from '../../shared/index.ts';
import type { ServiceReport } from './facts.ts';
import { about } from './partition-rules.ts';

const { listMax } = healthLimits;

export const healthCodec: Codec<Health> = record<Pick<Health, 'findings'>>({
  findings: list(
    record<MachineFinding>({
      // `checkedHealth` gives every finding one.
      cause: text,
      severity: choice(['critical', 'warning', 'info']),
      summary: text,
      evidence: list(text, listMax),
      nextStep: text,
    }),
    listMax,
  ),
});

export function healthFindings({ partitionId, health }: ServiceReport): Finding[] {
  return (health?.findings ?? []).map((finding) => {
    const cause = findingCauses.find((each) => each === finding.cause) ?? 'service-unhealthy';
    return { ...finding, cause, ...about([partitionId]) };
  });
}
