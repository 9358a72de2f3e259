import type { Features } from '../../admin/control/control.js';
import type { Threads } from '../../admin/control/threads.js';
import { openAuth } from '../../broker/auth/io/open-auth.js';
import { isAgreedAtConnect } from '../../broker/config/agreed.js';
import type { Config } from '../../broker/config/config.js';
import { limitsInForce } from '../../broker/config/limits.js';
import { authSettingsOf } from '../../broker/config/listeners.js';
import { readClientSecret } from '../../broker/config/oidc-checks.js';
import { copyKey, planReload, type ReloadReport } from '../../broker/config/reload.js';
import type { Env } from '../../common/base/env.js';
import { ShoalError } from '../../common/base/errors.js';
import type { NodeListeners } from './node-listeners.js';
import { setLogLevel } from './process/log.js';
import { checkListenerFiles } from './threads/listeners.js';
import { END_RELOAD, PREPARE_RELOAD } from './threads/mqtt-messages.js';
import type { AdmissionInput } from './threads/mqtt-worker.js';
import type { Thread } from './threads/threads.js';

/** The parts of a node that a reload changes. */
export interface ReloadedNode {
  /** The configuration that the node's parts share, and with which a thread is restarted. */
  readonly config: Config;
  readonly env: Env;
  readonly listeners: NodeListeners;
  readonly threads: Threads;
  readonly features: Features;
  readonly stores: () => readonly Thread[];
  /** Returns false while the node starts or stops, or a thread is down. */
  readonly isSteady: () => boolean;
  /** Returns the connection limits that follow from the present configuration. */
  readonly admission: () => AdmissionInput;
}

/**
 * Reloads the configuration of a running node in two phases. First the files are read, the added ports are bound, and
 * each mqtt thread opens the new hooks beside the old ones. If any of that fails, all of it is undone. The second phase
 * only exchanges values, and cannot fail.
 */
export class Reloads {
  private readonly node: ReloadedNode;
  private readonly read: (() => Promise<Config>) | undefined;
  /** The values in force as they were loaded, without the node's adjustments. */
  private running: Config;
  private last: Promise<unknown> = Promise.resolve();
  private waiting: Promise<ReloadReport> | undefined;

  /** `read` loads the configuration from the sources of the start. An embedded broker has none. */
  constructor(loaded: Config, read: (() => Promise<Config>) | undefined, node: ReloadedNode) {
    this.running = structuredClone(loaded);
    this.read = read;
    this.node = node;
  }

  /** Reloads after any reload under way, and logs the outcome. All callers that wait for that share one reload. */
  reload(): Promise<ReloadReport> {
    this.waiting ??= this.last.then(() => {
      this.waiting = undefined;
      return this.runLogged();
    });
    this.last = this.waiting.catch(() => undefined);
    return this.waiting;
  }

  /** Resolves when no reload is under way, so that a restarted thread sees all of a reload or none of it. */
  async settled(): Promise<void> {
    await this.last;
  }

  private async runLogged(): Promise<ReloadReport> {
    const { log } = this.node.env;
    try {
      const report = await this.run();
      log.info({ applied: report.applied }, 'the configuration is reloaded');
      const keys = report.applied.filter(isAgreedAtConnect);
      if (keys.length > 0)
        log.info({ keys }, 'clients keep what they have agreed at CONNECT until they reconnect');
      if (report.needRestart.length > 0)
        log.warn({ keys: report.needRestart }, 'some changed keys keep their old values until a restart');
      return report;
    } catch (error) {
      const fields =
        error instanceof ShoalError ? { code: error.code, reason: error.message } : { err: error };
      log.error(fields, 'the configuration is not reloaded, and nothing has changed');
      throw error;
    }
  }

  private async run(): Promise<ReloadReport> {
    const { node } = this;
    const { threads, features } = node;
    if (this.read === undefined)
      throw new ShoalError('SHOAL_CONFIG_UNREADABLE', 'an embedded broker has no configuration to reload', {
        remedy: 'Close the broker, and start it with other options.',
      });
    this.assertSteady();
    const { config, applied, needRestart } = planReload(this.running, await this.read());
    await checkListenerFiles(config);
    if (threads.mqtt.length > 0) await (await openAuth(authSettingsOf(config), node.env)).close();
    await features.check(config);
    if (config.admin.enabled === true) await readClientSecret(config.admin.oidc);
    try {
      const added = await node.listeners.bind(config);
      for (const thread of threads.mqtt) {
        await threads.request(thread, PREPARE_RELOAD, config);
        // A chain may now use stored users or rules for the first time.
        if (applied.some(key => /^(auth|listeners)\./.test(key)))
          for (const envelope of threads.state) thread.send(envelope);
      }
      for (const thread of threads.mqtt) await node.listeners.listen(thread, added);
      this.assertSteady();
    } catch (error) {
      await this.end(false);
      throw error;
    }
    this.running = config;
    for (const key of applied) copyKey(key, config, node.config);
    setLogLevel(node.env.log, config.log.level);
    for (const store of node.stores()) store.send({ kind: 'limits', limits: limitsInForce(config.limits) });
    await this.end(true);
    features.notify('reload');
    const narrow = node.listeners.tooNarrowFor(config.limits);
    return {
      applied,
      needRestart: [...needRestart, ...narrow.map(name => `limits.packetBytesMax for listeners.${name}`)],
    };
  }

  private assertSteady(): void {
    if (this.node.isSteady()) return;
    throw new ShoalError('SHOAL_ADMIN_REFUSED', 'the node is starting or stopping, or restarts a thread', {
      remedy: 'Reload again when the node is ready.',
    });
  }

  private async end(isCommitted: boolean): Promise<void> {
    const { node } = this;
    const end = { isCommitted, admission: node.admission() };
    // A thread that dies now is restarted with the configuration in force.
    await Promise.allSettled(node.threads.mqtt.map(thread => node.threads.request(thread, END_RELOAD, end)));
    await node.listeners.keepOnly(this.running);
  }
}
