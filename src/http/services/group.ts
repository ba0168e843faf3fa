// The routes of a node's services. Every port has them, but they reach only what a service has
// made public, whatever the token.

import type { RouteGroup } from '../group.ts';
import { serveServices } from './access.ts';
import { callAlone, serviceOperations } from './calls.ts';
import { FirstBeats } from './first-beats.ts';
import { getOpenApi } from './openapi.ts';
import { callWithPlainJson } from './plain.ts';
import { slowQueryLimits } from './slow-queries.ts';
import { livePlainly, openOrChange, type ServedStreams, withStreams } from './streams.ts';

export const serviceRoutes: RouteGroup<ServedStreams> = {
  routes: {
    'POST /v1/services': { answer: callAlone, openTo: 'key-holders' },
    'POST /v1/services/{service}/{operation}': { answer: callWithPlainJson, openTo: 'key-holders' },
    'GET /v1/openapi.json': { answer: getOpenApi, openTo: 'key-holders' },
    'POST /v1/services/stream': { answer: openOrChange, openTo: 'key-holders' },
    'GET /v1/services/{service}/{operation}/live': { answer: livePlainly, openTo: 'key-holders' },
  },
  parameters: { service: '[^/]+', operation: '[^/]+' },
  open: (served) =>
    withStreams(serveServices(served, new FirstBeats(served.clock, slowQueryLimits))),
  operationsOf: serviceOperations,
};
