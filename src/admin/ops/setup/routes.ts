/** The routes of `shoalmq export` and `shoalmq apply`. They serve every kind of stored settings by its definition. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { z } from 'zod';
import { RECORDS_MAX } from '../../../broker/records/budgets.js';
import { RecordsError } from '../../../broker/records/records.js';
import { versionOf } from '../../../broker/records/versions.js';
import { type Data, model, texts, version } from '../../../common/base/data.js';
import { PLAIN_ERRORS } from '../../../common/base/schema-errors.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { consequence, consequencesOf, forecast } from '../../control/consequences.js';
import { TENANT_QUERY, tenantId } from '../../control/invoke.js';
import { pageOf, paging, readPage } from '../../control/paging.js';
import { ok } from '../../control/response.js';
import { route } from '../../control/route.js';
import {
  type Change,
  change,
  changedKeysOf,
  effectsOf,
  type Key,
  limiter,
  plan,
  recordKeyOf,
  type Setting,
  storedOf,
  type Wish,
  wish,
} from '../../control/setting.js';
import { CONSENT, force } from '../../control/setting-route.js';

const ACCESS = { role: 'administrator', scope: 'cluster' } as const;
const CHECK_BYTES_MAX = 64 * 2 ** 20;
const CHECK_VALUES_MAX = 2_000_000;
const CHANGES_PER_TURN = 100;

const fields = z.record(z.string(), z.unknown());
const key = { tenant: tenantId.or(z.literal(ALL_TENANTS)), name: z.string() };

const stored = model('StoredSetting', {
  ...key,
  title: z.string(),
  value: fields.optional().describe('Without defaults and secrets. It is absent if there is a problem.'),
  version,
  isInFile: z.boolean().optional().describe('True if a configuration file overrides it.'),
  problem: z.string().optional(),
});

const wanted = z.strictObject({
  kind: z.string(),
  key: z.strictObject(key),
  value: z.unknown().optional().describe('Without it, the setting is deleted.'),
});

const difference = model('SettingDifference', {
  title: z.string(),
  error: z.string().optional().describe('The reason why the change would be refused.'),
  version: version.optional(),
  changedKeys: texts.optional().describe('It is absent if nothing would change.'),
  after: fields.optional().describe('The new value, without defaults and secrets.'),
});

export function setupRoutes(settings: readonly Setting[]) {
  const settingOf = (kind: string): Setting => {
    const found = settings.find(({ record }) => record.name === kind);
    if (found !== undefined) return found;
    const kinds = settings.map(({ record }) => record.name).join(', ');
    throw new RecordsError('invalid', `the kinds of settings are ${kinds}`);
  };
  const wishOf = ({ kind, key, value }: Data<typeof wanted>): Wish => {
    const setting = settingOf(kind);
    return wish(setting, key, value === undefined ? undefined : () => parsed(setting, key, value));
  };
  return [
    listRoute(settingOf),
    route({
      ...ACCESS,
      method: 'POST',
      path: '/api/v1/setup/check',
      summary: 'Say what these changes would do together, and store nothing',
      isReadOnly: true,
      hasSecretBody: true,
      bodyBytesMax: CHECK_BYTES_MAX,
      bodyValuesMax: CHECK_VALUES_MAX,
      body: z.strictObject({ changes: z.array(wanted).max(RECORDS_MAX) }),
      response: z.object({
        differences: z.array(difference),
        consequences: z.array(consequence.extend({ subject: z.string() })),
        warnings: texts,
      }),
      handle: async ({ body }) => ok(await check(body.changes.map(wishOf))),
    }),
    route({
      ...ACCESS,
      method: 'POST',
      path: '/api/v1/setup/change',
      summary: 'Store or delete one setting, as "shoalmq apply" does',
      hasSecretBody: true,
      isVersioned: true,
      // The query repeats the title for the audit log.
      query: CONSENT.extend({ title: z.string().optional() }),
      body: wanted.extend({ force }),
      response: forecast.extend({
        pending: texts.optional().describe('The nodes that have not applied the change yet.'),
        remaining: z.string().optional(),
        deleted: z.boolean().optional().describe('False if a deletion goes on. Ask again to wait for it.'),
      }),
      async handle({ body, query: { dryRun, accept }, ifMatch }) {
        const conditions = {
          ifMatch,
          dryRun,
          accept: accept?.split(','),
          force: body.force,
          isPartOfSetup: true,
        };
        return ok((await change([wishOf(body)], conditions)).fields);
      },
    }),
  ];
}

function listRoute(settingOf: (kind: string) => Setting) {
  return route({
    ...ACCESS,
    method: 'GET',
    path: '/api/v1/setup/:kind',
    summary: 'List the stored settings of one kind, as "shoalmq export" does',
    params: z.object({ kind: z.string() }),
    query: TENANT_QUERY.extend(paging),
    response: pageOf(stored),
    async handle({ params, query }) {
      const setting = settingOf(params.kind);
      const inFile = await setting.configured?.();
      const page = readPage(
        query,
        after => storedOf(setting, query.tenant, after),
        one => one.recordKey,
      );
      const items = page.items.map(({ recordKey: _, stored, ...one }) => ({
        ...one,
        title: setting.titleOf(one),
        value: one.problem === undefined ? shown(setting, one, stored) : undefined,
        version: versionOf(setting.record, stored),
        isInFile: inFile?.(one) === undefined ? undefined : true,
      }));
      const unused = setting.unusedWarning?.();
      const warnings = unused === undefined ? undefined : [unused];
      return ok({ ...page, items: items.filter(({ value, problem }) => value ?? problem), warnings });
    },
  });
}

function parsed({ schema, takesAllTenants }: Setting, { tenant }: Key, value: unknown): unknown {
  if (tenant === '*' || (tenant === ALL_TENANTS && !takesAllTenants))
    throw new RecordsError('invalid', 'the setting needs the name of one tenant');
  const { data, error } = schema.safeParse(value, PLAIN_ERRORS);
  if (error === undefined) return data;
  const [{ path, message }] = error.issues as [z.core.$ZodIssue];
  throw new RecordsError('invalid', `${path.join('.') || 'the value'} ${message}`);
}

function shown(setting: Setting, key: Key, record: unknown) {
  const value = record === undefined ? undefined : setting.exported(record, key);
  return value && (setting.withoutSecrets?.(value) ?? value);
}

/** Plans on this node's copy of the records. Each change is checked again when it is made. */
async function check(wishes: readonly Wish[]) {
  const configured = new Map<Setting, ((key: Key) => string | undefined) | undefined>();
  for (const setting of new Set(wishes.map(one => one.setting)))
    configured.set(setting, await setting.configured?.());
  const count = limiter();
  const changes: Change[] = [];
  const differences: Data<typeof difference>[] = [];
  for (const one of wishes) {
    const { setting } = one;
    let title = setting.record.name;
    if (differences.length % CHANGES_PER_TURN === 0) await nextTurn();
    try {
      title = setting.titleOf(one);
      const text = setting.records.stored.get(recordKeyOf(one))?.text;
      const planned = await plan(one, text, configured.get(setting)?.(one));
      const keys = changedKeysOf(planned);
      count(planned);
      if (keys !== undefined) changes.push(planned);
      differences.push({
        title,
        version: versionOf(setting.record, planned.before),
        changedKeys: keys,
        after: keys && shown(setting, one, planned.after),
      });
    } catch (error) {
      if (!(error instanceof RecordsError) || error.kind === 'unavailable') throw error;
      differences.push({ title, error: error.message });
    }
  }
  const effects = differences.some(({ error }) => error) ? [] : await effectsOf(changes, true);
  const consequences = effects.flatMap(one =>
    consequencesOf([one]).map(it => ({ ...it, subject: one.subject })),
  );
  return { differences, consequences, warnings: [...new Set(changes.flatMap(one => one.warnings))] };
}
