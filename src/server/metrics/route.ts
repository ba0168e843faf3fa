// `GET /metrics`. It answers from what this node knows, also before there is a node.

import type { Metric } from '../../index.ts';
import { measured } from '../../node/telemetry/collecting.ts';
import { findingsRow } from '../../node/telemetry/table.ts';
import type { Answer } from '../../transport/http/answers.ts';
import { startingFindings } from '../explain/starting.ts';
import type { HttpRoute } from '../http-service.ts';

export const metricsRoute: HttpRoute = {
  isForOperators: true,
  answer: ({ node }) => answerWith(node.metrics()),
  answerStarting: (start) =>
    answerWith([measured(start.nodeId, findingsRow, { findings: startingFindings(start) })]),
};

async function answerWith(metrics: readonly Metric[]): Promise<Answer> {
  const { metricsAnswer } = await import('./exposition.ts');
  return metricsAnswer(metrics);
}
