# The targets of earlier releases. Each runs what has replaced it. The Makefile includes this file.

# $(call alias,target,arguments of make)
define alias
.PHONY: $(1)
$(1):
	$$(MAKE) $(2)
endef
# $(call suite-alias,target,suites,default of RUN)
suite-alias = $(call alias,$(1),test-long SUITE='$(2)' RUN='$$(or $$(value RUN),$(3))')

$(eval $(call alias,alarms,reference))
$(eval $(call alias,vm,test-deps))
$(eval $(call alias,test-static,lint))
$(eval $(call alias,test-unit,test))
$(eval $(call alias,test-race,$$(if $$(filter undefined,$$(origin SHORT)),test-race-core,test-long SUITE=race)))

$(eval $(call alias,test-sim,soak PART=sim TIME=1s SEED=$$(or $$(SIM_SEED),1000)))
$(eval $(call alias,sim,soak PART=sim TIME=$$(if $$(filter 1,$$(SIM_COUNT)),1s,1h) SEED=$$(SIM_SEED)))
$(eval $(call alias,soak-life,soak PART=life TIME=$$(or $$(LIFE_TIME),1h) SEED=$$(LIFE_SEED) WITH='$$(LIFE_WITH)'))
$(eval $(call alias,soak-status,soak PART=life))
$(eval $(call alias,soak-backup,soak PART=life WITH=backups))
$(eval $(call alias,soak-capacity,soak PART=life WITH='full disks'))
$(eval $(call alias,soak-restore,soak PART=life WITH=metadata))

$(eval $(call suite-alias,test-fault,faults))
$(eval $(call suite-alias,test-e2e,hosts browser))
$(eval $(call suite-alias,test-system,faults hosts browser))
$(eval $(call suite-alias,test-root,machines))
$(eval $(call suite-alias,conformance,hosts,^TestConformance))
$(eval $(call suite-alias,soak-handover,hosts,^TestHandoverHosts))
$(eval $(call suite-alias,drill,faults,Standby))
$(eval $(call suite-alias,e2e-libvirt,machines,^TestLibvirt))
$(eval $(call suite-alias,e2e-ocfs2,platforms,^TestOCFS2))
$(eval $(call suite-alias,e2e-openstack,platforms,^TestOpenStack))
$(eval $(call suite-alias,e2e-proxmox,platforms,^TestProxmox))
$(eval $(call suite-alias,test-encryption,packages,^TestEncryption))
$(eval $(call suite-alias,test-package,packages,^TestPackage))
$(eval $(call suite-alias,test-release,packages,^TestRelease))

.PHONY: e2e
e2e: build $(LAYER) $(TEST_TOOLS) $(TOOLS)/csi-sanity
	@$(call suite,e2e,$(SYSTEM)) $(addprefix ./test/,faults hosts machines browser platforms)

.PHONY: e2e-kubernetes
e2e-kubernetes: build
	bash test/platforms/kubernetes/run.sh '$(value RUN)'

.PHONY: fuzz
fuzz:
	bash scripts/fuzz.sh '$(or $(FUZZTIME),30s)' '$(or $(RUN),.)'
