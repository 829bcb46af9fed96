# Three managers over TLS, and two workers. docs/operations/setup.md has the commands that follow `kubectl apply`: they bootstrap the cluster and create its tokens.
# The pods meet the Pod Security standard `restricted`, and every container has the requests and limits that a quota demands.
apiVersion: v1
kind: Service
metadata:
  name: quorate
spec:
  clusterIP: None
  selector: { app: quorate-manager }
  # Managers are ready when they have a leader, and they must find each other to elect one.
  publishNotReadyAddresses: true
  ports:
    - { name: api, port: 7101 }
    - { name: peers, port: 7201 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate
spec:
  serviceName: quorate
  # To change it, follow docs/operations/setup.md: managers must leave the cluster before their pods go.
  replicas: 3
  # Start all pods at once. By default the second waits until the first is ready, which needs a quorum.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: quorate-manager }
  template:
    metadata:
      labels: { app: quorate-manager }
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000, seccompProfile: { type: RuntimeDefault } }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: quorate-manager }
      initContainers:
        # An empty disk waits here until `quorate init` has prepared it to bootstrap the cluster, or there is a token to join the cluster with.
        - name: bootstrap
          image: &image quorate
          command: [sh, -c, 'until [ -e /data/quorate ] && ! pidof node || [ -s /etc/quorate/token/manager ]; do sleep 1; done']
          securityContext: &restricted { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          resources: &resources
            requests: { cpu: 250m, memory: 512Mi }
            limits: { cpu: 2, memory: 4Gi }
          volumeMounts: &mounts
            - { name: data, mountPath: /data }
            - { name: token, mountPath: /etc/quorate/token, readOnly: true }
      containers:
        - name: manager
          image: *image
          args: [manager, --token-file, /etc/quorate/token/manager]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - { name: CLUSTER_DOMAIN, value: cluster.local }
            # The heap for the default --max-state-size. Change it with the memory limit: docs/operations/sizing.md.
            - { name: NODE_OPTIONS, value: --max-old-space-size=2656 }
            # `quorate login` in a pod is stored on its volume, and so outlasts the pod.
            - { name: XDG_CONFIG_HOME, value: /data/config }
            # Clients learn this address, so it must resolve in other namespaces too.
            - { name: QUORATE_ADVERTISE, value: '$(POD_NAME).quorate.$(NAMESPACE).svc:7101' }
            # A fourth and a fifth manager join through these three.
            - name: QUORATE_INITIAL_CLUSTER
              value: quorate-0=quorate-0.quorate.$(NAMESPACE).svc:7101,quorate-1=quorate-1.quorate.$(NAMESPACE).svc:7101,quorate-2=quorate-2.quorate.$(NAMESPACE).svc:7101
            # Clients may use every DNS name of the service and of this pod.
            - name: QUORATE_ALLOW_HOST
              value: "quorate,quorate.$(NAMESPACE),quorate.$(NAMESPACE).svc,quorate.$(NAMESPACE).svc.$(CLUSTER_DOMAIN),\
                $(POD_NAME).quorate,$(POD_NAME).quorate.$(NAMESPACE),$(POD_NAME).quorate.$(NAMESPACE).svc.$(CLUSTER_DOMAIN)"
          ports:
            - { name: api, containerPort: 7101 }
            - { name: peers, containerPort: 7201 }
          readinessProbe:
            httpGet: { path: /readyz, port: api, scheme: HTTPS }
            timeoutSeconds: 3
          # A manager serves nothing until it has its certificate, and has verified every record on its disk. It gets an hour.
          startupProbe:
            httpGet: { path: /healthz, port: api, scheme: HTTPS }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: { path: /healthz, port: api, scheme: HTTPS }
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext: *restricted
          resources: *resources
          volumeMounts: *mounts
      volumes:
        - name: token
          secret: { secretName: quorate-tokens, optional: true, items: [{ key: manager, path: manager }] }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorate
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: quorate-manager }
---
# Workers have stable names, and a small volume for their identity.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: quorate-worker
spec:
  serviceName: quorate-worker
  replicas: 2
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: quorate-worker }
  template:
    metadata:
      labels: { app: quorate-worker }
    spec:
      # QUORATE_DRAIN_TIMEOUT, the stopTimeout of tasks (5 s), and 5 s to report them. Raise both together.
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      securityContext: { runAsNonRoot: true, runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000, seccompProfile: { type: RuntimeDefault } }
      containers:
        - name: worker
          image: quorate
          args: [worker, --token-file, /etc/quorate/token/worker]
          env:
            # Add your handlers to the image, and set QUORATE_HANDLERS to their file.
            # With `exec`, every program can read the worker's key and join token: see docs/operations/setup.md.
            - { name: QUORATE_ALLOW, value: handlers }
            # How long running tasks may continue when the pod is stopped.
            - { name: QUORATE_DRAIN_TIMEOUT, value: 50s }
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - name: QUORATE_MANAGERS
              value: https://quorate-0.quorate.$(NAMESPACE).svc:7101,https://quorate-1.quorate.$(NAMESPACE).svc:7101,https://quorate-2.quorate.$(NAMESPACE).svc:7101
            - name: POD_IP
              valueFrom:
                fieldRef: { fieldPath: status.podIP }
            - { name: QUORATE_LISTEN_METRICS, value: '$(POD_IP):9464' }
          ports:
            - { name: metrics, containerPort: 9464 }
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          # The worker offers its limits to the cluster as its capacity.
          resources:
            requests: { cpu: 250m, memory: 1Gi }
            limits: { cpu: 1, memory: 1Gi }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: token, mountPath: /etc/quorate/token, readOnly: true }
      volumes:
        # The pods wait for this secret. Mount only the worker token: with the other one, any task could become a manager.
        - name: token
          secret: { secretName: quorate-tokens, items: [{ key: worker, path: worker }] }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 1Gi }
