// `GET /metrics`. It answers from what this node knows, also before there is a node.

import { findingsMetric } from '../../../node/api/metrics/collecting.ts';
import type { HttpRoute } from '../../group.ts';
import { startingFindings } from '../starting.ts';
import { metricsAnswer } from './exposition.ts';

export const metricsRoute: HttpRoute = {
  isForOperators: true,
  answer: ({ node }) => metricsAnswer(node.metrics()),
  answerStarting: (start) => metricsAnswer([findingsMetric(start.nodeId, startingFindings(start))]),
};
