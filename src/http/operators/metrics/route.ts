// `GET /metrics`. It answers from what this node knows, also before there is a node.

import { findingsMetric } from '../../../node/api/metrics/rows.ts';
import type { HttpRoute } from '../../group.ts';
import { startingFindings } from '../startup-diagnosis.ts';
import { metricsAnswer } from './exposition.ts';

export const metricsRoute: HttpRoute = {
  isForOperators: true,
  answer: ({ node }) => metricsAnswer(node.metrics()),
  answerStarting: (start) => metricsAnswer([findingsMetric(start.nodeId, startingFindings(start))]),
};
