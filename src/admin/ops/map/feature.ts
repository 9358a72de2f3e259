/** The cluster's map, as a table of small values for operators' scripts. */
import { feature } from '../../control/control.js';
import { storageFeature } from '../storage/feature.js';

export const mapFeature = feature({
  name: 'map',
  start: ({ use }) => use(storageFeature),
  routes: async sources => (await import('./routes.js')).mapRoutes(sources),
});
