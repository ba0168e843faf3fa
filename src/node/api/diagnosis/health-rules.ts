// The findings that machines report of themselves (`typed/health.ts`), and their format.

import { type Codec, choice, list, record, text } from '../../../base/codec.ts';
import type { Health, MachineFinding } from '../../../typed/health.ts';
import { type Finding, findingCauses } from '../../shared/index.ts';
import type { ServiceReport } from './facts.ts';
import { about } from './partition-rules.ts';

const listMax = 64;

export const healthCodec: Codec<Health> = record<Pick<Health, 'findings'>>({
  findings: list(
    record<MachineFinding>({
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
  return (health?.findings ?? []).flatMap((finding) => {
    const cause = findingCauses.find((each) => each === finding.cause);
    return cause === undefined ? [] : { ...finding, cause, ...about([partitionId]) };
  });
}
