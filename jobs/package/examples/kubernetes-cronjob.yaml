# An hourly load as a Kubernetes CronJob. Set the image, and store the job file:
#   kubectl create configmap logferry-page-views --from-file=page_views.toml
# `logferry docs distributed` shows how to create hadoop-conf and logferry-keytab.
# Add --create to the arguments until the dataset exists.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: logferry-page-views
spec:
  schedule: "5 * * * *"
  # Overlapping loads are safe, but waste work.
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3000
  jobTemplate:
    spec:
      backoffLimit: 2
      # Ends a Job whose pod never starts, which would block all later ones. The next load keeps the finished tasks.
      activeDeadlineSeconds: 21600
      podFailurePolicy:
        rules:
          # An eviction or a preemption is not the load's fault.
          - action: Ignore
            onPodConditions:
              - type: DisruptionTarget
                status: "True"
          # These fail again in every attempt; see `logferry docs errors`. Other codes, such as 75 and 76, are retried.
          - action: FailJob
            onExitCodes:
              containerName: load
              operator: In
              values: [1, 2, 65, 66]
      template:
        spec:
          restartPolicy: Never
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
              args: [load, /etc/logferry/page_views.toml]
              terminationMessagePolicy: FallbackToLogsOnError
              securityContext:
                readOnlyRootFilesystem: true
                allowPrivilegeEscalation: false
                capabilities:
                  drop: [ALL]
              # The default `engine.memory` of 1 GiB, and a margin.
              resources:
                requests:
                  cpu: "1"
                  memory: 1536Mi
                limits:
                  memory: 1536Mi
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
