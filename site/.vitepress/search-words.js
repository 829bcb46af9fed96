/**
 * What people type when they look for a page or a section of docs/, including the words of
 * Kubernetes, Nomad and BullMQ. Commas separate the phrases. Case, articles and a plural's "s" do
 * not matter. If Quorate lacks a feature, its name leads to the nearest thing that Quorate has.
 */
export const SEARCH_WORDS = {
  'concepts': 'glossary, terminology, architecture',
  'concepts#tasks-and-attempts': 'pod, allocation, alloc, job states, job lifecycle',
  'concepts#the-processes': 'control plane, master, kubelet, Nomad server, Nomad client',
  'guides/services#applications':
    'manifest, Helm, Helm chart, Kustomize, stack, job spec, job file, HCL, task group, kubectl apply, nomad job run, nomad job plan',
  'guides/attempts#configure-retries':
    'retry, retries, retry policy, exponential backoff, backoffLimit, reschedule',
  'guides/attempts#exclusive-tasks': 'singleton, mutex, distributed lock',
  'guides/attempts#failing-without-a-retry-or-retrying-later':
    'UnrecoverableError, DelayedError, moveToDelayed',
  'guides/attempts#stalled-or-stuck-tasks':
    'stalled job, stuck job, lockDuration, maxStalledCount',
  'guides/attempts#timeouts-and-cancelling-a-running-task':
    'timeout, job timeout, activeDeadlineSeconds, kill_timeout, terminationGracePeriodSeconds',
  'guides/attempts#why-did-my-task-run-twice': 'exactly once, at least once',
  'guides/containers': 'Docker, Podman, Docker driver, task driver',
  'guides/containers#provide-the-image':
    'ImagePullBackOff, ErrImagePull, imagePullSecrets, imagePullPolicy',
  'guides/deploying': 'deployment, deploy a service, release, atomic, canary, sidecar',
  'guides/deploying#migrations-and-start-order':
    'init container, prestart, lifecycle hook, database migration',
  'guides/deploying#rollback': 'rollback, rollout undo, revert, auto_revert',
  'guides/deploying#zero-downtime-deploys':
    'rolling update, rolling deploy, rollout, update strategy, update stanza',
  'guides/services#run-a-command-in-an-instance':
    'kubectl exec, docker exec, alloc exec, nomad alloc exec, shell into a container',
  'guides/from-bullmq': 'Bull, BullMQ, Redis, migrate from BullMQ',
  'guides/handlers#starting-a-worker': 'worker concurrency',
  'guides/handlers#reporting-progress': 'updateProgress, job progress',
  'guides/handlers#submitting-and-awaiting':
    'wait for a result, job result, return value, waitUntilFinished',
  'guides/handlers#threads': 'sandboxed processor, worker threads, CPU bound',
  'guides/networks#load-balancing':
    'ingress, ingress controller, reverse proxy, load balancer, cert-manager, SSL, expose a service',
  'guides/logs': 'kubectl logs, alloc logs, nomad alloc logs, job logs, tail logs',
  'guides/managing-tasks#change-or-cancel':
    'cancel a job, cancel a task, stop a job, kill a job, promote a job',
  'guides/managing-tasks#dead-letters-retrying-failed-tasks':
    'dead letter queue, DLQ, failed jobs, redrive, retry failed jobs',
  'guides/networks': 'service discovery, DNS, ClusterIP, network policy, CNI',
  'guides/queues#autoscaling': 'KEDA, autoscaler',
  'guides/queues#settings': 'concurrency, global concurrency, concurrency limit, backpressure',
  'guides/queues#pausing-emptying-and-deleting':
    'pause a queue, drain a queue, obliterate, purge',
  'guides/queues#rate-limits': 'rate limit, rate limiter, limiter',
  'guides/managing-tasks#retention':
    'removeOnComplete, removeOnFail, ttlSecondsAfterFinished, garbage collection, clean up old jobs',
  'guides/sagas': 'saga, compensation, compensating transaction',
  'guides/schedules':
    'cron, cron job, crontab, periodic, periodic job, repeatable job, recurring job, scheduled job, job scheduler, Celery beat, time zone, timezone',
  'guides/placement#choose-nodes':
    'affinity, node affinity, node selector, nodeSelector, constraint, taint, toleration, taints and tolerations, node pool, node class, datacenter',
  'guides/placement#packing-and-spreading': 'bin packing',
  'guides/placement#preemption': 'PriorityClass, eviction',
  'guides/placement#why-a-task-waits':
    'pending pod, unschedulable, FailedScheduling, placement failure, blocked evaluation',
  'guides/secrets': 'secrets, Vault, passwords',
  'guides/services': 'ReplicaSet, service job, long running',
  'guides/services#choosing-nodes':
    'anti-affinity, topology spread, distinct_hosts, DaemonSet, system job, global service, run on every node',
  'guides/services#troubleshoot': 'kubectl top, memory leak',
  'guides/services#environment-variables-secrets-and-config-files':
    'ConfigMap, template, env vars, environment variables',
  'guides/services#health-checks':
    'health check, probe, liveness, readiness, liveness probe, livenessProbe, readiness probe, readinessProbe, startup probe',
  'guides/services#ports': 'NodePort, hostPort, port mapping, dynamic port',
  'guides/services#restarts': 'CrashLoopBackOff, crash loop, restart policy',
  'guides/services#scale':
    'replicas, scale a service, kubectl scale, HPA, horizontal pod autoscaler',
  'guides/steps': 'durable execution, durable functions, Temporal, Inngest',
  'guides/tasks': 'enqueue, add a job, dispatch, parameterized job',
  'guides/tasks#choose-when-it-runs': 'delayed job, delay a job',
  'guides/tasks#priorities': 'priority, job priority',
  'guides/tasks#submitting-in-bulk': 'addBulk',
  'guides/tasks#submitting-only-once': 'idempotency, idempotency key, jobId',
  'guides/tasks#unique-keys': 'deduplication, dedupe, unique job',
  'guides/volumes':
    'persistent volume, PersistentVolumeClaim, persistent volume claim, PVC, StatefulSet, host volume, hostPath, storage',
  'guides/worker#run-a-program': 'raw_exec, exec driver, batch job, run a script',
  'guides/worker#share-the-machine':
    'resource limits, requests and limits, memory limit, CPU limit, OOM, OOMKilled',
  'guides/workflows':
    'DAG, flow, FlowProducer, parent and child jobs, job dependencies, chain, chord',
  'limits#what-quorate-does-not-have':
    'canary, canary deployment, blue green, service mesh, Consul, federation, multi region, GitOps, SSO, OIDC, LDAP, resource quota, CSI, CRD',
  'operations/backup': 'backup, snapshot, etcd snapshot, snapshot save, Velero',
  'operations/backup#recipes-for-databases': 'database backup, Postgres backup, MySQL backup',
  'operations/monitoring#the-dashboard': 'UI, web UI, GUI, Bull Board, Flower',
  'operations/setup#plan': 'high availability, HA, quorum, production',
  'operations/setup#ports-and-addresses': 'firewall, open ports',
  'operations/monitoring#events': 'audit log, event stream, kubectl get events',
  'operations/install': 'install, installation, set up a cluster, bootstrap, kubeadm',
  'operations/maintenance#a-machine-does-not-join-or-is-often-lost': 'node not ready, node down',
  'operations/maintenance#adding-removing-or-replacing-a-manager':
    'add a manager, add a server, remove a manager, replace a manager, remove a peer, replace a server, replace a failed server',
  'operations/maintenance#draining-a-node':
    'drain, drain a node, node drain, kubectl drain, cordon, uncordon, node eligibility, reboot a node, PodDisruptionBudget',
  'operations/maintenance#shut-down-or-uninstall': 'uninstall',
  'operations/maintenance#workers':
    'add a node, add a worker, add a machine, join a node, join a cluster, scale out, remove a node, delete a node, remove a worker, decommission a node, add a second node, add more nodes',
  'operations/monitoring': 'monitoring, observability, telemetry, Prometheus, Grafana',
  'operations/notifications': 'alerting, PagerDuty, Opsgenie, Slack',
  'operations/restore':
    'restore, disaster recovery, disaster, DR, data loss, snapshot restore, restore a backup',
  'operations/alerts': 'troubleshooting, incident, on call',
  'operations/alerts#disksfull': 'out of disk space, no space left on device',
  'operations/alerts#noleader': 'lost quorum, quorum loss, outage recovery, peers.json',
  'operations/sizing': 'capacity planning, hardware requirements, system requirements',
  'operations/tls#teams': 'namespace, multi-tenancy',
  'operations/tls#tokens':
    'RBAC, ACL, roles, permissions, authentication, authorization, API key, service account',
  'operations/upgrade': 'upgrade, rolling upgrade, version skew',
  'operations/upgrade#how-to-go-back': 'downgrade',
  'reference/cli#talking-to-a-cluster': 'kubeconfig, NOMAD_ADDR, switch clusters',
  'tutorial': 'getting started, quick start, hello world',
};
