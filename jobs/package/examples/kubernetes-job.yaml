# The tasks of one plan as a Kubernetes Indexed Job. Set the image and the names of the ConfigMap and the Secret.
# The script in `logferry docs distributed` fills in the two fields between at signs.
apiVersion: batch/v1
kind: Job
metadata:
  generateName: logferry-load-
spec:
  completionMode: Indexed
  completions: @TASKS@
  parallelism: 8
  backoffLimitPerIndex: 2
  # Ends a Job whose pods never start, for example because the image is missing.
  activeDeadlineSeconds: 3600
  ttlSecondsAfterFinished: 86400
  podFailurePolicy:
    # The first rule that matches decides. Any other failure counts towards backoffLimitPerIndex.
    rules:
      # An eviction or a preemption is not the task's fault.
      - action: Ignore
        onPodConditions:
          - type: DisruptionTarget
            status: "True"
      # Bad data (65) and offsets that the source has lost (66) fail again in every attempt.
      - action: FailIndex
        onExitCodes:
          containerName: task
          operator: In
          values: [65, 66]
      # A wrong setting (2) and a plan that another load took over (75) affect every task.
      - action: FailJob
        onExitCodes:
          containerName: task
          operator: In
          values: [2, 75]
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        fsGroup: 65534
      containers:
        - name: task
          image: logferry:your-version
          command:
            - logferry
            - load
            - task
            - --plan
            # A block of text needs no quotes, whatever the path contains.
            - |-
              @PLAN@
            - --task
            - $(JOB_COMPLETION_INDEX)
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests:
              cpu: "1"
              memory: 1Gi
            limits:
              memory: 1Gi
          env:
            - name: HADOOP_CONF_DIR
              value: /etc/hadoop/conf
            - name: TMPDIR
              value: /spill
            # Without Kerberos, replace these three by HADOOP_USER_NAME, and remove the keytab's volume and mount.
            - name: KRB5_CONFIG
              value: /etc/hadoop/conf/krb5.conf
            - name: KRB5_CLIENT_KTNAME
              value: /etc/keytab/logferry.keytab
            - name: KRB5CCNAME
              value: MEMORY:logferry
          volumeMounts:
            - name: hadoop-conf
              mountPath: /etc/hadoop/conf
              readOnly: true
            - name: keytab
              mountPath: /etc/keytab
              readOnly: true
            - name: spill
              mountPath: /spill
      volumes:
        - name: hadoop-conf
          configMap:
            name: hadoop-conf
        - name: keytab
          secret:
            secretName: logferry-keytab
            defaultMode: 0440
        - name: spill
          emptyDir: {}
