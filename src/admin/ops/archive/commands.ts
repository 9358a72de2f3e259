import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { archiveKeys } from '../../../broker/config/archive.js';
import { changedKeys } from '../../../broker/config/defaults.js';
import { type Records, RecordsError } from '../../../broker/records/records.js';
import { TENANT } from '../../../broker/records/tenants.js';
import { versionOf } from '../../../broker/records/versions.js';
import type { Data } from '../../../common/base/data.js';
import { quote } from '../../../common/clients/words.js';
import type { ArchiveSettings, Retention } from '../../../integrations/archive/archive.js';
import { DELETED_EARLY } from '../../../integrations/archive/archive.js';
import { type Count, isLower, uncountedText } from '../../../integrations/archive/changes.js';
import { deletes } from '../../control/consequences.js';
import type { FeatureContext } from '../../control/control.js';
import { clean, type Finding, list, note, wrong } from '../../control/finding.js';
import type { Responses } from '../../control/nodes.js';
import { type Draft, eachAlone, type Setting } from '../../control/setting.js';
import { tenantIn } from '../clients/request-context.js';
import { ARCHIVE, type ArchiveRecord, settingsInFile } from './record.js';
import type { archiveReport, tenantReport } from './schemas.js';
import type { ArchiveService, NodeStatus } from './service.js';

/** A change waits this long for the nodes to apply it, and then names those that have not. */
const APPLY_MS = 10_000;
const POLL_MS = 50;

export interface ArchiveSources {
  readonly context: FeatureContext;
  readonly records: Records;
  readonly service: ArchiveService;
  readonly stored: ReadonlyMap<string, ArchiveRecord>;
}

export type ArchiveReport = Data<typeof archiveReport>;

/** The nodes that have not applied a change yet. They do so when they can. */
export interface Pending {
  readonly pending: readonly string[];
}

const NO_FOLDER = {
  isRecording: false,
  bytes: 0,
  files: 0,
  recordedMessages: 0,
  droppedMessages: 0,
  isDeleting: false,
};

/** Reports one tenant, or all that have settings or files. */
export async function reportArchive(
  sources: ArchiveSources,
  tenant: string | undefined,
): Promise<ArchiveReport> {
  const { context, service, stored } = sources;
  const { responses, missing } = await service.status.requestAll({ tenant });
  const inFile = settingsInFile(context.config);
  const withFiles = responses.flatMap(({ value }) => value.folders.map(folder => folder.tenant));
  const withSettings = [...stored.values()].flatMap(record => (record.settings ? record.tenant : []));
  const tenants =
    tenant === undefined ? [...new Set([...inFile.keys(), ...withSettings, ...withFiles])] : [tenant];
  const items = tenants.sort().map((name): Data<typeof tenantReport> => {
    const settings = inFile.get(name) ?? stored.get(name)?.settings;
    const nodes = responses.flatMap(({ name: node, value }) => {
      const { servesClients, folders, problem, appliedAtMs } = value;
      const found = folders.find(one => one.tenant === name);
      if (found === undefined && !servesClients) return [];
      const { tenant: _, ...folder } = found ?? { ...NO_FOLDER, tenant: name };
      const hasApplied =
        tenant === undefined ? undefined : appliedAtMs >= (stored.get(name)?.changedAtMs ?? 0);
      return { node, ...folder, hasApplied, problem: problem ?? found?.problem };
    });
    const source = inFile.has(name) ? 'file' : settings && 'api';
    return {
      tenant: name,
      source,
      version: versionOf(ARCHIVE, stored.get(name)),
      ...(settings ?? defaultsOf(context)),
      nodes,
    };
  });
  const left = absentPeers(responses).filter(name => !missing.includes(name));
  return { items, missing, left, nowMs: dateNow(context) };
}

/** Returns the tenant of a query, with the state of its settings that the answering nodes must have reached. */
export function known({ stored }: ArchiveSources, tenant: string | undefined) {
  const name = tenantIn({ tenant });
  return { tenant: name, changedAtMs: stored.get(name)?.changedAtMs ?? 0 };
}

export function dateNow({ time }: Pick<FeatureContext, 'time'>): number {
  return time.dates.dateOf(time.nowMs());
}

/** Returns the nodes that may have files, and have not answered. One that was stopped is no member, and so is not `missing`. */
function absentPeers(responses: Responses<NodeStatus>['responses']): string[] {
  const peers = new Set(responses.flatMap(({ value }) => value.peers));
  return [...peers].filter(peer => !responses.some(({ name }) => name === peer)).sort();
}

/** Returns the settings that apply to a tenant. */
export function settingsOf({ context, stored }: ArchiveSources, tenant: string): ArchiveSettings {
  return settingsInFile(context.config).get(tenant) ?? stored.get(tenant)?.settings ?? defaultsOf(context);
}

function defaultsOf({ config: { archive } }: FeatureContext): ArchiveSettings {
  return { filters: [], keepDays: archive.keepDays, bytesMax: archive.bytesMax };
}

export const archiveValue = z.strictObject({
  filters: archiveKeys.filters.optional().describe('An empty list ends the recording, and keeps the files.'),
  keepDays: archiveKeys.keepDays.optional(),
  bytesMax: archiveKeys.bytesMax.optional().describe('The limit on each node.'),
});

/** The record also holds deletions, so it stays. The defaults count as no settings. */
export function archiveSetting(
  sources: ArchiveSources,
  countLoss: (tenant: string, limits: Retention) => Promise<Count>,
): Setting<ArchiveRecord, Data<typeof archiveValue>> {
  const { context, records } = sources;
  const resolve = (value: Data<typeof archiveValue>, { tenant, before }: Draft<ArchiveRecord>) => {
    if (records.get(TENANT, tenant)?.state === 'deleting')
      throw new RecordsError('conflict', `tenant ${quote(tenant)} is being deleted`);
    const { keepDays = context.config.archive.keepDays, bytesMax = context.config.archive.bytesMax } = value;
    return updated(context, tenant, before, {
      settings: { filters: [...new Set(value.filters)], keepDays, bytesMax },
    });
  };
  return {
    records,
    record: ARCHIVE,
    noun: 'archives',
    schema: archiveValue,
    idOf: ({ tenant }) => tenant,
    keyOf: ({ tenant }) => ({ tenant, name: '' }),
    titleOf: ({ tenant }) => `archive of the tenant ${quote(tenant)}`,
    exported({ settings = defaultsOf(context) }) {
      const keys = changedKeys({ ...defaultsOf(context) }, { ...settings }) as (keyof ArchiveSettings)[];
      const own = Object.fromEntries(keys.map(key => [key, settings[key]]));
      return keys.length === 0 ? undefined : { filters: [], ...own };
    },
    configured() {
      const inFile = settingsInFile(context.config);
      return ({ tenant }) =>
        inFile.has(tenant)
          ? `the configuration file sets the archive of tenant ${quote(tenant)}; change it there, and reload`
          : undefined;
    },
    resolve,
    remains: draft => resolve({}, draft),
    // Even unchanged limits can delete files that a node has kept under those of its configuration.
    forecast: eachAlone(async ({ tenant, title, after, warnings }) => {
      const { keepDays, bytesMax } = after!.settings!;
      const loss = await countLoss(tenant, { keepDays, bytesMax });
      const isComplete = loss.isComplete || !isLower({ keepDays, bytesMax }, settingsOf(sources, tenant));
      if (!isComplete) warnings.push(uncountedText(loss).trim());
      return [
        {
          ...deletes(`tenant ${quote(tenant)}`, 'archivedMessages', loss.messages, { isComplete }),
          subject: title,
        },
      ];
    }),
    finish: async ({ tenant, after }) => ({
      pending: await awaitNodes(sources, tenant, status => status.appliedAtMs >= after!.changedAtMs),
    }),
  };
}

/** Deletes the messages before a date on all nodes. A node that is down deletes them when it returns. */
export async function deleteBefore(
  sources: ArchiveSources,
  tenant: string,
  dateMs: number,
): Promise<Pending> {
  const { time } = sources.context;
  const absent = absentPeers((await sources.service.status.requestAll({ tenant })).responses);
  const atMs = time.nowMs();
  const beforeMs = Math.min(dateMs, time.dates.dateOf(atMs) + 1);
  const changedAtMs = await update(sources, tenant, ({ deletion }) => {
    // A node may have missed the previous deletion, whose date is too late if the clock has been set back since.
    const previousMs = deletion ? Math.min(deletion.beforeMs, time.dates.dateOf(deletion.atMs) + 1) : 0;
    return { deletion: { beforeMs: Math.max(beforeMs, previousMs), atMs } };
  });
  const isDone = ({ appliedAtMs, folders, problem }: NodeStatus) =>
    appliedAtMs >= changedAtMs && problem === undefined && !folders.some(({ isDeleting }) => isDeleting);
  return { pending: [...new Set([...(await awaitNodes(sources, tenant, isDone)), ...absent])].sort() };
}

/**
 * Deletes the settings and files of a tenant that is being deleted. A record stays behind for the nodes that are down,
 * unless there is no sign that the tenant has ever been recorded.
 */
export async function eraseTenant(sources: ArchiveSources, tenant: string): Promise<void> {
  const { context, records, service } = sources;
  const isKnown =
    settingsInFile(context.config).has(tenant) ||
    (await records.getLatest(ARCHIVE, tenant)) !== undefined ||
    // The configuration file may have named the tenant earlier, or may do so on other nodes.
    (await service.status.requestAll({ tenant })).responses.some(({ value }) => value.hasRun);
  if (!isKnown) return;
  const erasedAtMs = context.time.nowMs();
  const changedAtMs = await update(sources, tenant, () => ({
    settings: undefined,
    deletion: undefined,
    erasedAtMs,
  }));
  await awaitNodes(
    sources,
    tenant,
    status => status.appliedAtMs >= changedAtMs && status.folders.length === 0,
  );
}

/** Changes a tenant's record, and returns its new `changedAtMs`. */
async function update(
  { records, context }: ArchiveSources,
  tenant: string,
  changeOf: (present: Partial<ArchiveRecord>) => Partial<ArchiveRecord>,
): Promise<number> {
  let changedAtMs = 0;
  await records.update(ARCHIVE, tenant, present => {
    const record = updated(context, tenant, present, changeOf(present ?? {}));
    changedAtMs = record.changedAtMs;
    return record;
  });
  return changedAtMs;
}

function updated(
  { time }: FeatureContext,
  tenant: string,
  present: ArchiveRecord | undefined,
  changes: Partial<ArchiveRecord>,
): ArchiveRecord {
  return {
    tenant,
    ...present,
    ...changes,
    changedAtMs: Math.max(time.nowMs(), (present?.changedAtMs ?? 0) + 1),
  };
}

/** Waits until all answering nodes are done, and returns the names of the others. */
async function awaitNodes(
  { service, context: { env } }: ArchiveSources,
  tenant: string,
  isDone: (status: NodeStatus) => boolean,
): Promise<string[]> {
  const deadlineMs = env.clock.monotonicMs() + APPLY_MS;
  for (; ; await sleep(POLL_MS)) {
    const { responses, missing } = await service.status.requestAll({ tenant });
    const busy = responses.flatMap(({ name, value }) => (isDone(value) ? [] : name));
    if (busy.length === 0 || env.clock.monotonicMs() > deadlineMs) return [...busy, ...missing].sort();
  }
}

export async function archiveFindings({ service }: ArchiveSources): Promise<Finding[]> {
  const { responses } = await service.status.requestAll({});
  const remedy =
    'MQTT clients are not affected. Free some space, set archive.dir to a writable directory on a faster or larger disk, or record fewer topics.';
  const unapplied = responses.flatMap(({ name, value: { folders } }) => {
    const tenants = folders.flatMap(({ tenant, unconfirmedLimits }) =>
      unconfirmedLimits ? quote(tenant) : [],
    );
    const what = `the archive of node ${name} keeps its earlier limits for tenant ${list(tenants)}, because the configured ones would delete messages`;
    const consent =
      'On that node, "shoalmq reload" counts the messages, and "shoalmq reload --force" deletes them. Or raise the limits again.';
    return tenants.length === 0 ? [] : { ...note(clean(what), consent), node: name };
  });
  const lacking = responses.flatMap(({ name, value: { problem, folders } }) => {
    const troubled = folders.filter(folder => folder.problem !== undefined);
    const first = troubled.find(folder => folder.problem !== DELETED_EARLY) ?? troubled[0];
    const cause = problem ?? (first && `${first.problem}, for tenant ${quote(first.tenant)}`);
    if (cause === undefined) return [];
    const kind = problem === undefined && first?.problem === DELETED_EARLY ? note : wrong;
    return { ...kind(clean(`the archive of node ${name} lacks messages: ${cause}`), remedy), node: name };
  });
  return [...lacking, ...unapplied];
}
