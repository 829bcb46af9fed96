import {
  type DynamicModule,
  type FactoryProvider,
  Logger,
  Module,
  type ModuleMetadata,
  type OnApplicationBootstrap,
  type OnApplicationShutdown,
  type OnModuleDestroy,
} from '@nestjs/common';
import { type Handlers, QuorateClient, Worker } from 'quorate-cluster';

export interface QuorateModuleOptions extends Pick<ModuleMetadata, 'imports'> {
  managers: string[];
  token?: string;
  workerToken?: string;
  /** Creates the handlers from other providers. */
  handlers: Omit<FactoryProvider<Handlers>, 'provide'>;
}

const HANDLERS = Symbol('handlers');

/** Closes the client last, so that requests and handlers can still submit during a shutdown. */
@Module({})
class ClientModule implements OnApplicationShutdown {
  constructor(private readonly client: QuorateClient) {}

  onApplicationShutdown(): Promise<void> {
    return this.client.close();
  }
}

/**
 * Provides a QuorateClient to all modules, and runs a worker for as long as the application runs.
 *
 * Import it in the root module. Nest 11 then destroys it before the modules that it imports, and
 * before all global ones, so handlers keep their providers until the worker has drained.
 */
@Module({})
export class QuorateModule implements OnApplicationBootstrap, OnModuleDestroy {
  static forRoot(options: QuorateModuleOptions): DynamicModule {
    const { imports = [], managers, token, workerToken } = options;
    const clientModule: DynamicModule = {
      module: ClientModule,
      global: true,
      providers: [
        { provide: QuorateClient, useFactory: () => new QuorateClient({ managers, token }) },
      ],
      exports: [QuorateClient],
    };
    return {
      module: QuorateModule,
      imports: [clientModule, ...imports],
      providers: [
        { provide: HANDLERS, ...options.handlers },
        {
          provide: Worker,
          inject: [HANDLERS],
          useFactory: (handlers: Handlers) =>
            new Worker({ managers, token: workerToken, handlers, logger: new Logger('Quorate') }),
        },
      ],
    };
  }

  constructor(private readonly worker: Worker) {}

  onApplicationBootstrap(): Promise<void> {
    return this.worker.start();
  }

  onModuleDestroy(): Promise<void> {
    return this.worker.close({ timeout: '30s' });
  }
}
