// The files of the dashboard. The build replaces this module by one that has their texts, because
// bundlers and standalone builds take along only what is imported (`scripts/make-package.mjs`).

export { dashboardSources as dashboardFiles } from './dashboard-sources.ts';
