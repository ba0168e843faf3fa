// The cases by which the project's speed is judged, and their table. The goals are writes per
// second on two quiet cores and a disk whose `fdatasync` takes 0.2 to 0.33 ms; on another machine
// only the ratios mean something.

import { type Outcome, ourRounds } from './alternation.ts';
import type { Case } from './candidate.ts';
import { comparisonsOf, doubtsOf, latenciesOf, medianOf, shown } from './cluster-report.ts';
import { quantileMs } from './latencies.ts';
import type { Round } from './round.ts';
import { taughtBytes } from './taught.ts';

export const goalCases: readonly (Case & { readonly goal: number })[] = [
  { operation: 'taught' as const, inFlight: 64, partitions: 1, bytes: taughtBytes, goal: 37_000 },
  { operation: 'taught' as const, inFlight: 512, partitions: 1, bytes: taughtBytes, goal: 85_000 },
  { inFlight: 1, partitions: 1, bytes: 16, goal: 1_600 },
  { inFlight: 64, partitions: 1, bytes: 16, goal: 60_000 },
  { inFlight: 512, partitions: 1, bytes: 16, goal: 250_000 },
  { inFlight: 4_096, partitions: 1, bytes: 16, goal: 550_000 },
  { inFlight: 512, partitions: 1, bytes: 1_024, goal: 100_000 },
  { inFlight: 4_096, partitions: 1, bytes: 1_024, goal: 120_000 },
  { inFlight: 512, partitions: 48, bytes: 16, goal: 150_000 },
  { inFlight: 4_096, partitions: 48, bytes: 16, goal: 400_000 },
  { inFlight: 16_384, partitions: 16, bytes: 16, goal: 640_000 },
].map((row) => ({ operation: 'write', caller: 'leader', ...row }));

/** In Markdown. Behind the rate of another candidate stands the ratio of ours to it. */
export function goalTable(outcomes: readonly Outcome[]): string {
  const [ourName, ...others] = new Set(outcomes.flatMap(({ rounds }) => [...rounds.keys()]));
  const head = ['in flight', 'partitions, payload', 'goal', ourName, 'p99 ms', ...others];
  const rows = outcomes.map((outcome) => {
    const { asked, rounds } = outcome;
    const [ours, comparisons] = [ourRounds(outcome), comparisonsOf(outcome)];
    const cellOf = (name: string): string => {
      const [theirs, ratio] = [rounds.get(name), comparisons[name]?.median.toFixed(2)];
      return theirs ? `${rateOf(theirs)} (${ratio}×)` : '–';
    };
    return [
      shown(asked.inFlight),
      `${asked.partitions}, ${asked.operation === 'taught' ? 'taught' : `${shown(asked.bytes)} B`}`,
      shown(goalCases.find((each) => each === asked)?.goal ?? Number.NaN),
      rateOf(ours),
      shown(quantileMs(latenciesOf(ours), 0.99)),
      ...others.map(cellOf),
    ];
  });
  return [head, head.map(() => '---'), ...rows].map((row) => `| ${row.join(' | ')} |`).join('\n');
}

function rateOf(rounds: readonly Round[]): string {
  const rate = shown(Number(medianOf(rounds, 'perSecond').toPrecision(3)));
  return doubtsOf(rounds).length > 0 ? `${rate}?` : rate;
}
