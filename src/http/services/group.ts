// The routes of a node's services. Every port has them, but they reach only what a service has
// made public, whatever the token.

import type { RouteGroup } from '../group.ts';
import { type ServedServices, serveServices } from './access.ts';
import { callAlone, serviceOperations } from './calls.ts';
import { getOpenApi } from './openapi.ts';
import { callPlainly } from './plain.ts';

export const serviceRoutes: RouteGroup<ServedServices> = {
  routes: {
    'POST /v1/services': { answer: callAlone, openTo: 'key-holders' },
    'POST /v1/services/{service}/{operation}': { answer: callPlainly, openTo: 'key-holders' },
    'GET /v1/openapi.json': { answer: getOpenApi, openTo: 'key-holders' },
  },
  parameters: { service: '[^/]+', operation: '[^/]+' },
  open: serveServices,
  operationsOf: serviceOperations,
};
