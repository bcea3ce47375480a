# A continuous load as a Kubernetes Deployment. Set the image, and store the job file, which needs [iceberg]:
#   kubectl create configmap logferry-page-views --from-file=page_views.toml
# `logferry docs distributed` shows how to create hadoop-conf and logferry-keytab.
# Add --create to the arguments until the dataset exists.
# A change of the job's ConfigMap applies without a restart.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: logferry-page-views
spec:
  # For a quick takeover, set 2 and add --standby to the arguments.
  replicas: 1
  # Overlapping loads are safe, but waste work.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: logferry-load
      app.kubernetes.io/instance: page-views
  template:
    metadata:
      labels:
        app.kubernetes.io/name: logferry-load
        app.kubernetes.io/instance: page-views
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: load
          image: logferry:your-version
          args: [load, /etc/logferry/page_views.toml, --every, 10s, --listen, "0.0.0.0:9466"]
          ports:
            - name: metrics
              containerPort: 9466
          # Not /readyz: a restart does not end an outage of the source or the store.
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: metrics
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
          # Twice the default `engine.memory` of 1 GiB, and a margin.
          resources:
            requests:
              cpu: "1"
              memory: 2560Mi
            limits:
              memory: 2560Mi
          env:
            - name: HADOOP_CONF_DIR
              value: /etc/hadoop/conf
            - name: TMPDIR
              value: /tmp
            # Without Kerberos, replace these three by HADOOP_USER_NAME, and remove the keytab's volume and mount.
            - name: KRB5_CONFIG
              value: /etc/hadoop/conf/krb5.conf
            - name: KRB5_CLIENT_KTNAME
              value: /etc/keytab/logferry.keytab
            - name: KRB5CCNAME
              value: MEMORY:logferry
          volumeMounts:
            - name: job
              mountPath: /etc/logferry
              readOnly: true
            - name: hadoop-conf
              mountPath: /etc/hadoop/conf
              readOnly: true
            - name: keytab
              mountPath: /etc/keytab
              readOnly: true
            - name: spill
              mountPath: /tmp
      volumes:
        - name: job
          configMap:
            name: logferry-page-views
        - name: hadoop-conf
          configMap:
            name: hadoop-conf
        - name: keytab
          secret:
            secretName: logferry-keytab
            defaultMode: 0440
        - name: spill
          emptyDir: {}
