/** The chains, bridges and sinks. The file states all their secrets, so no stored one is kept. */
import { z } from 'zod';
import { withOnlyGivenSecrets } from '../../../admin/ops/definitions/secrets.js';
import { BRIDGE_NAME, BRIDGE_NAME_ERROR, SOURCE_SCHEMAS } from '../../../admin/ops/definitions/stored.js';
import { loginSources, rightsSources } from '../../../broker/config/auth-sources.js';
import { bridgeSchema } from '../../../broker/config/bridges.js';
import { withoutDefaults } from '../../../broker/config/defaults.js';
import { CHAIN_NAMES } from '../../../broker/config/stored-chains.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { detailsOf, type Fields, type Kind } from './setup.js';

export const definitionSections = {
  auth: z
    .strictObject({
      login: loginSources.optional(),
      anonymous: z.boolean().optional(),
      rights: rightsSources.optional(),
    })
    .refine(({ login = [], anonymous }) => login.length > 0 || !anonymous, {
      path: ['anonymous'],
      message: 'needs sources in auth.login',
    })
    .optional(),
  bridges: z.map(z.string().regex(BRIDGE_NAME, BRIDGE_NAME_ERROR), bridgeSchema).optional(),
};

type File = z.output<z.ZodObject<typeof definitionSections>>;

function shownChain({ links = [], anonymous }: Fields = {}): Fields {
  return {
    ...Object.fromEntries((links as Fields[]).map((link, at) => [`source ${at + 1}`, link])),
    anonymous,
  };
}

export const CHAINS: Kind<File> = {
  name: 'chain',
  section: 'auth',
  isSerial: true,
  isInterdependent: true,
  details(before, after) {
    const lines = after ? detailsOf(shownChain(before), shownChain(after)) : [];
    return after && lines.length === 0 ? ['a secret changes'] : lines;
  },
  write: entries => ({
    auth: Object.assign(
      {},
      ...entries.map(({ name, value: { links, ...others } }) => ({ [name]: links, ...others })),
    ),
  }),
  wanted: ({ auth = {} }) =>
    CHAIN_NAMES.filter(name => auth[name]?.length).map(name => {
      const links = auth[name]!.map(link =>
        withOnlyGivenSecrets(withoutDefaults(SOURCE_SCHEMAS[name].element, link)),
      );
      return {
        tenant: ALL_TENANTS,
        name,
        value: { links, anonymous: name === 'login' && auth.anonymous },
        path: ['auth', name],
      };
    }),
};

/** A pause is state, so it is never exported. A file that names it decides it nevertheless. */
export const BRIDGES: Kind<File> = {
  name: 'bridge',
  section: 'bridges',
  isSerial: true,
  valueFor: ({ value }, stored, { startBridges }) => ({
    ...withOnlyGivenSecrets(withoutDefaults(bridgeSchema, value)),
    paused: (value.paused ?? (stored === undefined ? !startBridges : stored.value?.paused)) || undefined,
  }),
  details: (before, after, keys) => [
    ...(after ? detailsOf(before ?? {}, after, keys) : []),
    ...(!before && after?.paused ? ['"shoalmq bridges resume NAME" starts it'] : []),
  ],
  write: entries => ({
    bridges: new Map(entries.map(({ name, value: { paused: _, ...settings } }) => [name, settings])),
  }),
  wanted: ({ bridges = new Map() }) =>
    Array.from(bridges, ([name, value]) => {
      const tenant = value.allTenants ? ALL_TENANTS : (value.tenant ?? DEFAULT_TENANT);
      return { tenant, name, value, path: ['bridges', name] };
    }),
};
