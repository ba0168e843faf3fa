// An explanation as `kommander explain` prints it.

import type { Explanation, Finding, PartitionExplanation } from '../../index.ts';
import type { Wire } from '../remote/wire.ts';
import { alignedLines, linesText } from '../terminal/table.ts';

const labelColumns = 10;

/** @param columns at which lines are broken; by default they are not */
export function explanationText(
  { nodeId, reportedBy, findings, leaders, partition }: Wire<Explanation>,
  columns: number = Number.POSITIVE_INFINITY,
): string {
  const scope = findings.some(({ cause }) => cause === 'no-report') ? ' on the other nodes' : '';
  const verdict = findings.every(({ severity }) => severity === 'info')
    ? `No problem found${scope}. `
    : '';
  const led = leaders
    ? `${leaders.knownCount} of ${leaders.partitionCount} partitions have a known leader.`
    : undefined;
  const answered = `Node ${nodeId} answered, with the reports of: ${reportedBy.join(', ')}.`;
  const paragraphs = [
    ...findings.map((finding) => findingLines(finding, columns)),
    ...(partition === undefined ? [] : [partitionLines(partition, columns)]),
    led === undefined ? [verdict + answered] : [verdict + led, answered],
  ];
  return paragraphs.map(linesText).join('\n');
}

function findingLines(finding: Wire<Finding>, columns: number): string[] {
  const { severity, summary, cause, evidence, nextStep } = finding;
  return [
    ...labelled(severity.toUpperCase(), `${summary} [${cause}]`, columns),
    ...evidence.flatMap((line) => labelled('  seen', line, columns)),
    ...labelled('  next', nextStep, columns),
  ];
}

function partitionLines(
  { partitionId, answers, replicas }: Wire<PartitionExplanation>,
  columns: number,
): string[] {
  const heading = ['node', 'role', 'term', 'lastIndex', 'commitIndex', 'lastApplied', 'waiting'];
  const rows = replicas.map((each) => {
    const role = each.learners.includes(each.nodeId) ? 'learner' : each.role;
    const figures = [
      each.term,
      each.lastIndex,
      each.commitIndex,
      each.lastApplied,
      each.queuedProposals,
    ];
    return [each.nodeId, each.stopped ? 'stopped' : role, ...figures.map(String)];
  });
  return [
    `Partition ${partitionId}`,
    ...Object.entries(answers).flatMap(([name, answer]) => labelled(`  ${name}`, answer, columns)),
    ...(rows.length === 0
      ? []
      : ['', ...alignedLines([heading, ...rows]).map((line) => `  ${line}`)]),
  ];
}

/**
 * Wraps a text beside its label. A command in backticks stays on one line, so that it can be
 * copied.
 */
function labelled(label: string, text: string, columns: number): string[] {
  const lines: string[] = [];
  for (const word of text.match(/(?:`[^`\n]*`|\S)+/g) ?? []) {
    const last = lines.at(-1);
    if (last !== undefined && last.length + word.length < columns)
      lines[lines.length - 1] = `${last} ${word}`;
    else lines.push((last === undefined ? label : '').padEnd(labelColumns) + word);
  }
  return lines;
}
