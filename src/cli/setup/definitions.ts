/** The chains, bridges and sinks. The API hides their secrets, so the node compares them with the file. */
import { z } from 'zod';
import { call } from '../../api/io/client.js';
import { NO_VERSION } from '../../base/no-version.js';
import { counted } from '../../clients/words.js';
import { loginSources, rightsSources } from '../../config/auth-sources.js';
import { BRIDGES_MAX, bridgeSchema } from '../../config/bridges.js';
import { withoutDefaults } from '../../config/defaults.js';
import { CHAIN_NAMES, type ChainName } from '../../config/stored-chains.js';
import { withOnlyGivenSecrets, withoutSecrets } from '../../ops/definitions/secrets.js';
import { BRIDGE_NAME, BRIDGE_NAME_ERROR, SOURCE_SCHEMAS } from '../../ops/definitions/stored.js';
import { WITHOUT_CHAIN } from '../../ops/definitions/words.js';
import { ALL_TENANTS } from '../../plugin/login-name.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { detailsOf, type Fields, IN_CONFIGURATION, type Kind } from './setup.js';

const BRIDGE_PATH = '/api/v1/definitions/bridges/:name';
const CHAIN_PATH = '/api/v1/definitions/chains/:name';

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

interface Chain {
  readonly name: ChainName;
  readonly links: readonly Fields[];
  readonly anonymous: boolean;
}

function chainEntry({ name, links, anonymous }: Chain) {
  const value = {
    name,
    links: links.map(link => withoutDefaults(SOURCE_SCHEMAS[name].element, link)),
    anonymous,
  };
  return { title: `chain ${name}`, tenant: ALL_TENANTS, value };
}

function shownChain(chain: Chain | undefined): Fields {
  const sources = (chain?.links ?? []).map((link, at) => [`source ${at + 1}`, withoutSecrets(link)]);
  return { ...Object.fromEntries(sources), anonymous: chain?.anonymous || undefined };
}

export const CHAINS: Kind<Chain, File> = {
  isSerial: true,
  async read({ port, force }) {
    const { chains } = await call(port, 'GET /api/v1/definitions');
    return {
      entries: chains
        .filter(({ isStored }) => isStored)
        .map(row => ({
          ...chainEntry(row),
          version: row.version,
          obstacle:
            row.source === 'file' ? IN_CONFIGURATION : row.links.length === 0 ? row.problem : undefined,
        })),
      async compare({ value }, stored) {
        const { name, anonymous } = value;
        const body = { links: value.links.map(withOnlyGivenSecrets), anonymous, force };
        const { isChanged, warnings = [] } = await call(port, `POST ${CHAIN_PATH}/check`, { name, body });
        if (!isChanged) return undefined;
        const details = detailsOf(shownChain(stored?.value), shownChain(value));
        return {
          details: [...(details.length === 0 ? ['a secret changes'] : details), ...warnings],
          make: () => call(port, `PUT ${CHAIN_PATH}`, { name, body, ifMatch: stored?.version ?? NO_VERSION }),
        };
      },
      prune: ({ value: { name }, version }) => ({
        loss: `its checks; unless the configuration has a source, ${WITHOUT_CHAIN[name]}`,
        make: () => call(port, `DELETE ${CHAIN_PATH}`, { name, ifMatch: version }),
      }),
    };
  },
  write: entries => ({
    auth: Object.assign(
      {},
      ...entries.map(({ value: { name, links, anonymous } }) => ({
        [name]: links,
        ...(anonymous && { anonymous }),
      })),
    ),
  }),
  wanted: ({ auth = {} }) =>
    CHAIN_NAMES.filter(name => auth[name]?.length).map(name => ({
      ...chainEntry({ name, links: auth[name]!, anonymous: name === 'login' && auth.anonymous === true }),
      path: ['auth', name],
    })),
};

interface Bridge {
  readonly name: string;
  readonly settings: Fields;
  /** A pause is state, so it is never exported. A file that names it decides it nevertheless. */
  readonly paused: boolean | undefined;
}

function bridgeEntry(name: string, { paused, ...written }: Fields) {
  const settings = withoutDefaults(bridgeSchema, written);
  const tenant = settings.allTenants ? ALL_TENANTS : String(settings.tenant ?? DEFAULT_TENANT);
  return {
    title: `bridge ${name}`,
    tenant,
    value: { name, settings, paused: paused as boolean | undefined },
  };
}

export const BRIDGES: Kind<Bridge, File> = {
  isSerial: true,
  limits: { noun: 'bridges and sinks', countMax: BRIDGES_MAX },
  async read({ port, startBridges }) {
    const { bridges } = await call(port, 'GET /api/v1/definitions');
    return {
      entries: bridges
        .filter(({ isStored }) => isStored)
        .map(({ name, settings, version, problem = IN_CONFIGURATION }) => ({
          ...bridgeEntry(name, settings ?? {}),
          version,
          obstacle: settings === undefined ? problem : undefined,
        })),
      async compare({ value: { name, settings, paused: stated } }, stored) {
        const paused = (stated ?? (stored === undefined ? !startBridges : stored.value.paused)) || undefined;
        const body = { settings: { ...withOnlyGivenSecrets(settings), paused } };
        const { changedKeys } = await call(port, `POST ${BRIDGE_PATH}/check`, { name, body });
        if (changedKeys.length === 0) return undefined;
        const before = { ...stored?.value.settings, paused: stored?.value.paused || undefined };
        const hint =
          stored === undefined && stated === undefined && paused
            ? [`"shoalmq bridges resume ${name}" starts it`]
            : [];
        return {
          details: [...detailsOf(before, { ...withoutSecrets(settings), paused }, changedKeys), ...hint],
          make: () =>
            call(port, `PUT ${BRIDGE_PATH}`, { name, body, ifMatch: stored?.version ?? NO_VERSION }),
        };
      },
      async prune({ value: { name }, version }) {
        const { dropped } = await call(port, `DELETE ${BRIDGE_PATH}`, { name, dryRun: true });
        return {
          loss: dropped === 0 ? undefined : `its backlog of ${counted(dropped, 'message')}`,
          make: () => call(port, `DELETE ${BRIDGE_PATH}`, { name, ifMatch: version }),
        };
      },
    };
  },
  write: entries => ({ bridges: new Map(entries.map(({ value }) => [value.name, value.settings])) }),
  wanted: ({ bridges = new Map() }) =>
    Array.from(bridges, ([name, settings]) => ({ ...bridgeEntry(name, settings), path: ['bridges', name] })),
};
