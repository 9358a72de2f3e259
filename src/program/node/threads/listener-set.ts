import { freemem } from 'node:os';
import type { Auth } from '../../../broker/auth/io/open-auth.js';
import { REASON } from '../../../broker/codec/codec.js';
import { isClustered } from '../../../broker/config/cluster.js';
import type { Config } from '../../../broker/config/config.js';
import { isTls, type ListenerSettings, listenersOf } from '../../../broker/config/listeners.js';
import { isLocalException } from '../../../broker/config/login-warnings.js';
import type { Admission } from '../../../broker/mqtt/connection/admission.js';
import type { WillPolicy } from '../../../broker/mqtt/connection/connection.js';
import { ListenerAccess } from '../../../broker/mqtt/connection/listener-access.js';
import { ListenerSlots } from '../../../broker/mqtt/connection/listener-slots.js';
import type { Shard } from '../../../broker/mqtt/shard.js';
import type { TicketSecrets } from '../../../broker/transport/io/tls/tls-tickets.js';
import type { Listener } from '../../../broker/transport/transport.js';
import type { Log } from '../../../common/base/env.js';
import type { FileState } from '../../../common/base/io/watched-file.js';
import { handshakeTimeoutMsFor, openListener, type SharedListener, tlsFiles } from './listeners.js';
import { TlsRenewal } from './tls-renewal.js';

interface Entry {
  readonly listener: Listener;
  readonly access: ListenerAccess;
  readonly slots: ListenerSlots;
  readonly renewal: TlsRenewal | undefined;
}

/** The listeners of one mqtt thread. */
export class ListenerSet {
  /** The main thread sends these before the first listener opens. */
  readonly ticketSecrets: TicketSecrets = { all: [] };
  private readonly shard: Shard;
  private readonly admission: Admission;
  private readonly log: Log;
  private readonly entries = new Map<string, Entry>();
  /** The removed listeners whose last connections are still closing. */
  private readonly retiring = new Set<Listener>();

  constructor(shard: Shard, admission: Admission, log: Log) {
    this.shard = shard;
    this.admission = admission;
    this.log = log;
  }

  get listeners(): Listener[] {
    return Array.from(this.entries.values(), ({ listener }) => listener);
  }

  get fileStates(): FileState[] {
    return [...this.entries.values()].flatMap(({ renewal }) => renewal?.states ?? []);
  }

  async open(shared: SharedListener, config: Config, auth: Auth): Promise<Listener> {
    const { shard } = this;
    const { name } = shared;
    const settings = listenersOf(config).find(one => one.name === name)!;
    const access = new ListenerAccess(name, auth.byListener.get(name)!);
    const slots = new ListenerSlots(this.admission, shared.memory, shard.links.shard, shard.io.workLimits);
    applyLiveKeys(shard, { access, slots }, settings);
    const areSecretsExposed = isClustered(config) && config.rpc.tls.caFile === undefined;
    const about = {
      slots,
      budget: shard.io.connectBudget,
      onRejected: shard.server.notAdmitted,
      handshakeTimeoutMs: () => handshakeTimeoutMsFor(shard.io.limits),
      measureFreeBytes: () => shard.io.pressure.inputPacer?.measureFreeBytes() ?? freemem(),
      resumption: { secrets: this.ticketSecrets, listener: name, areSecretsExposed },
      // All threads would give the same warnings.
      onWarning:
        shard.links.shard === 0 ? (text: string) => this.log.warn({ listener: name }, text) : undefined,
    };
    const admitsAnybody = () => access.versions.hooks.logins?.admitsAnybody === true;
    try {
      const accept = shard.server.acceptorOf(access);
      const listener = await openListener(settings, config, shared, accept, admitsAnybody, about);
      access.port = listener.port;
      this.entries.set(name, {
        listener,
        access,
        slots,
        renewal: this.renewalOf(settings, listener, access),
      });
      return listener;
    } catch (error) {
      shard.server.removeListener(access, 'keep-will');
      throw error;
    }
  }

  /** Reloads the certificate of a TLS listener whenever its files change, and ends the clients that they revoke. */
  private renewalOf(
    settings: ListenerSettings,
    listener: Listener,
    access: ListenerAccess,
  ): TlsRenewal | undefined {
    if (!isTls(settings)) return undefined;
    const { name, certFile, keyFile, caFile, crlFile, passphraseFile, pskFile } = settings;
    const paths = [certFile, keyFile, caFile, crlFile, passphraseFile, pskFile].filter(
      path => path !== undefined,
    );
    const apply = async () => {
      await listener.renewTls?.(await tlsFiles(settings));
      this.disconnectRevoked(listener, access);
    };
    return new TlsRenewal(name, listener, apply, paths, this.log);
  }

  /** A client that has not sent its CONNECT yet is closed too, because its handshake was judged by the former files. */
  private disconnectRevoked(listener: Listener, access: ListenerAccess): void {
    const { turns, server } = this.shard;
    turns.beginTurn();
    for (const connection of server.connections.of(access)) {
      const { certificate } = connection.socket;
      if (certificate !== undefined && listener.isRevoked?.(certificate))
        connection.fail(REASON.notAuthorized, 'rights', 'the certificate or pre-shared key has been revoked');
    }
    turns.endTurn();
  }

  /** Gives the open listeners their hooks and limits from a configuration, and closes those that it does not have. */
  async apply(config: Config, auth: Auth, willPolicy: WillPolicy): Promise<void> {
    const configured = new Map(listenersOf(config).map(settings => [settings.name, settings]));
    const closing: Promise<void>[] = [];
    for (const [name, entry] of this.entries) {
      const settings = configured.get(name);
      if (settings === undefined) closing.push(this.retire(entry, willPolicy));
      else {
        this.shard.server.replaceHooks(entry.access, auth.byListener.get(name)!);
        applyLiveKeys(this.shard, entry, settings);
      }
    }
    await Promise.all(closing);
  }

  private retire({ listener, access, renewal }: Entry, willPolicy: WillPolicy): Promise<void> {
    this.entries.delete(access.name);
    this.retiring.add(listener);
    renewal?.close();
    this.shard.server.removeListener(access, willPolicy);
    return listener.close();
  }

  /** Destroys the removed listeners whose clients have all gone, and returns them. */
  takeRetired(): Listener[] {
    const retired = [...this.retiring].filter(({ connections }) => connections === 0);
    for (const listener of retired) {
      this.retiring.delete(listener);
      void listener.destroy();
    }
    return retired;
  }

  async stopAccepting(): Promise<void> {
    await Promise.all(this.listeners.map(listener => listener.close()));
  }

  async destroy(): Promise<void> {
    for (const { renewal } of this.entries.values()) renewal?.close();
    await Promise.all([...this.listeners, ...this.retiring].map(listener => listener.destroy()));
  }
}

function applyLiveKeys(
  { tenants }: Shard,
  { access, slots }: Pick<Entry, 'access' | 'slots'>,
  settings: ListenerSettings,
): void {
  const { connectionsMax } = settings;
  tenants.setOverrides(access, settings);
  slots.connectionsMax = connectionsMax;
  access.isLimited = connectionsMax !== undefined;
  access.isLocal = isLocalException(settings);
  access.probesAllClients = settings.kind !== 'unix' && settings.probeAllClients;
}
